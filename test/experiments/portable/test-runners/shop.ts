/**
 * A sample NestJS service. `prove test-runners` copies it into projects with the package tarball
 * installed.
 */
import { Injectable, Module } from '@nestjs/common';
import { TypeOrmModule } from '@nestjs/typeorm';
import type { DatabaseSchedule, Job } from 'holdfast';
import { connect, LockClient } from 'holdfast';
import { Cron, DefineJob, HoldfastModule, InjectHoldfast } from 'holdfast/nestjs';
import { createHoldfast, type Holdfast } from 'holdfast/postgres';
import { Column, DataSource, Entity, type EntityManager, PrimaryGeneratedColumn } from 'typeorm';

@Entity()
export class Sale {
  @PrimaryGeneratedColumn() id!: number;
  @Column() seat!: string;
}

@Injectable()
export class Shop {
  @InjectHoldfast() holdfast!: Holdfast<EntityManager>;
  reopening!: DatabaseSchedule;
  reports = 0;

  constructor(
    readonly locks: LockClient,
    readonly dataSource: DataSource,
  ) {}

  onModuleInit() {
    this.reopening = this.holdfast.schedule('reopen', '0 2 * * *', (tx) =>
      tx.delete(Sale, { seat: '7' }),
    );
  }

  book(seat: string) {
    return this.holdfast.withLock(`seats/${seat}`, async (tx) => {
      if (await tx.existsBy(Sale, { seat })) return 'taken';
      await tx.insert(Sale, { seat });
      return 'sold';
    });
  }

  @DefineJob('sale', { initialCheckpoint: 0 })
  async sell(seat: string, job: Job<EntityManager, number>) {
    await job.saveCheckpoint(1, (tx) => tx.insert(Sale, { seat }));
  }

  @Cron('0 3 * * *', { name: 'report' })
  report() {
    this.reports++;
  }
}

@Module({
  imports: [
    TypeOrmModule.forRoot({
      type: 'postgres',
      url: process.env.DATABASE_URL,
      entities: [Sale],
      synchronize: true,
    }),
    HoldfastModule.forRootAsync({
      useFactory: () => connect(process.env.DATABASE_URL),
      database: {
        inject: [DataSource, LockClient],
        useFactory: (dataSource: DataSource, locks: LockClient) =>
          createHoldfast(dataSource, { locks }),
      },
    }),
  ],
  providers: [Shop],
})
export class ShopModule {}
