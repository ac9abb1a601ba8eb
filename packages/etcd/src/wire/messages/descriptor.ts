/**
 * Descriptors for protobuf messages and gRPC methods. The generated code in `gen/` creates them for
 * the JSON mapping and other code that iterates over fields.
 */
import type { Reader } from './reader.ts';
import type { Writer } from './writer.ts';

/**
 * The type of a field in code. `int64` and `uint64` are numbers, exact up to 2^53; `big-int64` and
 * `big-uint64` are bigints.
 */
type FieldKind =
  | 'bool'
  | 'int32'
  | 'uint32'
  | 'int64'
  | 'uint64'
  | 'big-int64'
  | 'big-uint64'
  | 'string'
  | 'bytes'
  | 'enum'
  | 'message';

/** The names of an enum and their numbers. A field may hold other numbers, sent by newer peers. */
export type EnumType = Readonly<Record<string, number>>;

export interface Field {
  readonly number: number;
  /** The name in the `.proto` file, which the JSON gateway writes. */
  readonly name: string;
  /** The property name in code. JSON input may use it, too. */
  readonly property: string;
  readonly kind: FieldKind;
  readonly repeated?: true;
  /**
   * The oneof that the field belongs to. Such a field counts as present even if it is zero; only undefined means
   * absent.
   */
  readonly oneof?: string;
  /** For kind `message`. A function, because messages may refer to each other. */
  readonly message?: () => MessageType<object>;
  readonly enumeration?: EnumType;
}

/**
 * `T` is the decoded message: a field that was not sent has its zero value, or undefined for
 * messages and members of a oneof. `I` is the input of encoding, in which every field is optional.
 */
export interface MessageType<T extends object, I extends object = object> {
  /** The full name, such as `etcdserverpb.RangeRequest`. */
  readonly name: string;
  readonly fields: readonly Field[];
  /** Creates a message with zero values. */
  make(): T;
  /** Reads fields up to the reader's end into `message`, and returns it. */
  read(reader: Reader, message: T): T;
  /** Writes the fields in front of the bytes that the writer holds; see `Writer`. */
  write(writer: Writer, message: I): void;
}

/** Which sides of a method stream messages. */
type MethodKind = 'unary' | 'server-stream' | 'client-stream' | 'bidi-stream';

export interface Method {
  readonly service: string;
  readonly name: string;
  /** The gRPC path, such as `/etcdserverpb.KV/Range`. */
  readonly path: string;
  readonly kind: MethodKind;
  readonly request: MessageType<object>;
  readonly response: MessageType<object>;
  /** The POST paths of the method in the JSON gateway; may be empty. */
  readonly json: readonly string[];
  /** The etcd release that introduced the method, if later than 3.0. */
  readonly since?: string;
}
