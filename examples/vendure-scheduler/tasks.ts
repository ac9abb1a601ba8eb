// Two ordinary tasks that don't know about Holdfast. Each checks for a row before creating it.
import {
  ConfigService,
  Job,
  LanguageCode,
  ProductService,
  ScheduledTask,
  TransactionalConnection,
} from '@vendure/core';

const dailyDeal = new ScheduledTask({
  id: 'daily-deal',
  schedule: (cron) => cron.everyDayAt(6),
  async execute({ injector, scheduledContext }) {
    const products = injector.get(ProductService);
    if (await products.findOneBySlug(scheduledContext, 'deal')) return;
    await products.create(scheduledContext, {
      translations: [
        { languageCode: LanguageCode.en, name: 'Deal', slug: 'deal', description: '' },
      ],
    });
    console.log('creates the deal');
  },
});

const newsletter = new ScheduledTask({
  id: 'newsletter',
  schedule: (cron) => cron.everyDayAt(7),
  async execute({ injector }) {
    const jobs = injector.get(TransactionalConnection).rawConnection.getRepository('JobRecord');
    if (await jobs.existsBy({ queueName: 'newsletter', isSettled: false })) return;
    const { jobQueueStrategy } = injector.get(ConfigService).jobQueueOptions;
    await jobQueueStrategy.add(new Job({ queueName: 'newsletter', data: {} }));
    console.log('queues the newsletter');
  },
});

export const tasks = [dailyDeal, newsletter];
