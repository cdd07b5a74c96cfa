// Locks, elections, queues and topics through "latchkey agent". All durations are in milliseconds.

export interface AgentOptions {
  /** http://HOST:PORT, https://HOST:PORT or unix://PATH. Default: $LATCHKEY_AGENT_URL, or else http://127.0.0.1:2391. */
  url?: string;
  /** Default: $LATCHKEY_AGENT_TOKEN. */
  token?: string;
  /**
   * The only CAs to trust, for an https URL: the path of a PEM file, which is read again for each new connection, or its content.
   * Default: $LATCHKEY_AGENT_CACERT, or else the system's roots, $SSL_CERT_FILE and $NODE_EXTRA_CA_CERTS.
   *
   * The system's roots are the file that update-ca-certificates writes, or Node's bundled roots if there is no such file. The
   * macOS keychain and the Windows store are not read.
   *
   * A certificate that is untrusted, expired or for another host makes a call reject with Refused. If the process has connected
   * with these settings before, the error is Unavailable instead, and workers report it and keep trying.
   */
  cacert?: string | Uint8Array;
  /**
   * Limits enqueue, publish, get, cancel and setTenantLimits, with their repetitions. Default: 30 s.
   *
   * It does not limit a release or a job's completion. If the connection breaks, those are repeated for up to 10 s.
   */
  timeout?: number;
  /** Gets the errors that no call throws: outages, failed attempts and lost holds. Default: console.error. */
  onError?: (error: Error) => void;
}

/**
 * Something that is held while a callback runs.
 *
 * This machine's clock need not agree with the agent's, and the two may drift. If the machine is suspended beyond the agent's
 * promise, or its wall clock is set that far forward, the hold is lost within 250 ms unless the agent renews the promise by then.
 * A backward step lengthens no promise. A broken connection ends all holds that the process has through it.
 *
 * A killed program keeps what it holds for up to 10 s, or 15 s if the agent has a longer --ttl. A program that blocks the event
 * loop for 20 s loses its locks and leaderships. A handler that blocks keeps its job until the job's timeout, or else for 30 minutes.
 */
export interface Holding {
  /** Aborts with Lost when the hold is lost, the agent is silent or the callback has ended, before another caller can have it. */
  readonly signal: AbortSignal;
  /** Aborts when the hold will end soon: the agent is stopping, or the leader was asked to step down. */
  readonly stopping: AbortSignal;
  /**
   * Throws Lost unless it is known to be held. Call it before each side effect. If the event loop was blocked beyond the
   * agent's promise, it gives the hold up, as reading `signal.aborted` does: await `confirm` first.
   */
  readonly check: () => void;
}

/**
 * Each Hold and Delivery that an Agent passes to a callback also has this. A named function that calls `confirm` takes a
 * `Delivery<T> & Confirmable` or a `Hold & Confirmable`.
 *
 * The agent promises a hold for 6 to 8 s at a time, and a blocked program cannot read the next promise. After blocking that long,
 * `check`, `signal.aborted` and any call that is given `signal` give the hold up, unless `confirm` was awaited first.
 */
export interface Confirmable {
  /** Is `check` for code that may have blocked the event loop: it first reads what the agent has sent. It rejects with Lost. */
  readonly confirm: () => Promise<void>;
}

/** A lock or leadership. */
export interface Hold extends Holding {
  /** The fencing token, which is larger than that of every earlier holder. */
  readonly token: number;
}

/** A job or message. */
export interface Item<T = unknown> {
  /** The job's id or the message's offset. */
  readonly id: string;
  /** Names this job or message and no other, in every delivery. Use it as an idempotency key. */
  readonly uid: string;
  /** When it was enqueued or published. */
  readonly time: Date;
  /** The message's key or the job's group. It is not the job's unique key. */
  readonly key?: string;
  /** Whose job it is. A message has none. */
  readonly tenant?: string;
  readonly headers: Record<string, string>;
  readonly data: Uint8Array;
  /** The data, decoded as JSON. Reading it throws Discard if they are not JSON, and RangeError if an integer would be rounded. */
  readonly value: T;
}

/** A job or a group's message. */
export interface Delivery<T = unknown> extends Item<T>, Holding {
  /** Counts from 1. */
  readonly attempt: number;
  readonly lastError?: string;
}

/**
 * Each job that `work` passes to a handler also has this. A named function that uses it takes a `Job<T>`.
 *
 * Both calls take effect with the job's completion. They have no effect if the handler throws, or the job is canceled or replaced.
 * Once the job is known to be lost, they throw Lost. A second call replaces the first.
 */
export interface Completable {
  /** Sets the job's result, as JSON of at most 1 MiB. It is stored if the job was enqueued with `keepResult`. */
  readonly setResult: (value: unknown) => void;
  /**
   * Adds a copy of the job. The copy has a new id, and the job's value and options, except `until`. The job's data and its result
   * may have 1 MiB together.
   */
  readonly repeat: (options: RepeatOptions) => void;
}

/** What a handler of `work` gets. */
export type Job<T = unknown> = Delivery<T> & Confirmable & Completable;

/** Needs exactly one of `delay` and `at`. */
export interface RepeatOptions {
  delay?: number;
  at?: Date;
  /**
   * The copy's unique key. Default: the job's key. A job with `until: "start"` needs it, or becomes a dead letter.
   * If another job has the key, that job continues the series instead of the copy.
   */
  key?: string;
}

/** A job as `get` finds it. A finished job has `time` and `data` only if the queue's record has its data. */
export interface JobInfo<T = unknown, R = unknown> {
  readonly id: string;
  /** "delayed" includes a wait for a retry. "running" means that a worker has claimed the job. Only "done" is a success. */
  readonly state: "ready" | "delayed" | "running" | "done" | "dead" | "canceled" | "replaced" | "expired";
  /** What the handler has passed to `setResult`. */
  readonly result?: R;
  readonly lastError?: string;
  /** The stack of the last failure, with its causes. */
  readonly traceback?: string;
  readonly ended?: Date;
  /** When it was enqueued. */
  readonly time?: Date;
  /** When its delay or backoff ends. */
  readonly due?: Date;
  /** How many attempts have failed. */
  readonly attempts: number;
  readonly priority: number;
  readonly group?: string;
  readonly tenant?: string;
  readonly headers: Record<string, string>;
  readonly data?: Uint8Array;
  /** The data, decoded as JSON. Reading it throws SyntaxError if they are not JSON, and RangeError if an integer would be rounded. */
  readonly value?: T;
}

/** A message of a subscription. */
export interface Message<T = unknown> extends Item<T> {
  /** A subscription with this as `after` continues behind the message. */
  readonly position: string;
  /** The topic that it was published to. */
  readonly topic: string;
}

/** The messages of a topic, or of the topics that match a pattern. */
export interface Subscription<T = unknown> extends AsyncGenerator<Message<T>, void> {
  /** A subscription with this as `after` continues with what this one has not yielded. It is set once `started` has resolved. */
  readonly position: string | undefined;
  /** Resolves to the position once that is known, without waiting for a message. */
  started(): Promise<string>;
}

export interface HoldOptions {
  /** The call then rejects with Held, or with Unavailable in an outage. 0 tries a lock once. Default: no limit. */
  wait?: number;
  /** Ends the wait, or aborts the signal of the hold. */
  signal?: AbortSignal;
}

export interface LockOptions extends HoldOptions {
  /**
   * Names the holder to operators and other callers. Default: the host name and process id.
   * Processes that can run at the same time must not share an owner.
   */
  owner?: string;
  /** A description for operators, of which the first 4 KiB are kept. */
  info?: string;
}

export interface AddOptions {
  /** A name with a colon is refused, as is a lone surrogate, or a NUL in the name of a job's header. */
  headers?: Record<string, string>;
  /** For ten minutes, another call with this key adds nothing. Default: a new one for each call. */
  idempotencyKey?: string;
}

export interface EnqueueOptions extends AddOptions {
  delay?: number;
  /** When the job can run, in place of `delay`. */
  at?: Date;
  /**
   * The job's unique key. While another job has it, the call rejects with Duplicate. A job has one unique key, so this excludes
   * `idempotencyKey`, and a request that may have been applied is not sent again: the call rejects with Uncertain.
   */
  key?: string;
  /** Frees the key when the job is done or dead, or already when it starts. Default: "done". */
  until?: "done" | "start";
  /** Cancels the job that has the key, in place of Duplicate. The new job has a new id, and inherits nothing. */
  replace?: boolean;
  /** The number of failures that make the job a dead letter. Infinity means no limit. Default: 20, and no limit with a group. */
  attempts?: number;
  /** How long `get` and `wait` find the job's outcome after its end. */
  keepResult?: number;
  /** The jobs of a group run one at a time, in order. */
  group?: string;
  /** Whose job it is. Tenants take turns, and a tenant's jobs run in any order. It excludes `group`. */
  tenant?: string;
  /** 0 is first. */
  priority?: number;
  /** A queue with this many jobs rejects with Full. */
  maxLength?: number;
}

/** They hold for all workers together. A limit that is 0 or left out is no limit. */
export interface TenantLimits {
  /** How many jobs of a tenant run at once. */
  running?: number;
  /** How many attempts of a tenant's jobs begin in a second. */
  perSecond?: number;
  /** How many attempts may begin at once within that rate. Default: 1. */
  burst?: number;
  /** Gives this tenant limits of its own, which replace all those of the queue. `tenant: undefined` is refused. */
  tenant?: string;
}

export interface WaitOptions {
  /** The call then rejects with Pending, or with Unavailable in an outage. 0 looks once; any other lasts at least 500 ms. Default: no limit. */
  timeout?: number;
  /** Ends the wait, and leaves the job in the queue. */
  signal?: AbortSignal;
}

export interface TopicOptions {
  /** Creates a missing topic that keeps its messages this long, or raises a lower age that a program has set. */
  maxAge?: number;
}

export interface PublishOptions extends AddOptions, TopicOptions {
  /** A group handles the messages of a key in order. */
  key?: string;
}

export interface WorkOptions {
  /** Default: 1. The agent allows up to 4,096. */
  concurrency?: number;
  /** Stops the worker. The call resolves when the running handlers have finished. An agent that does not respond adds 15 s or more. */
  signal?: AbortSignal;
}

export interface SubscribeOptions extends TopicOptions {
  /** The position of a message, a subscription or a Gap. */
  after?: string;
  /** Takes the topic as a pattern, such as "orders/*". It excludes `maxAge`. */
  match?: boolean;
  /** Without `after`, starts with the oldest message instead of the next one. */
  earliest?: boolean;
  /** Ends the iteration. */
  signal?: AbortSignal;
}

/** A return completes the work, and its value is ignored. An exception fails the attempt; see also Discard and Retry. */
export type Handler<T = unknown> = (delivery: Delivery<T>) => unknown;
export type Holder<R> = (hold: Hold) => R | PromiseLike<R>;
/** A Handler that may call `confirm`. */
export type ConfirmingHandler<T = unknown> = (delivery: Delivery<T> & Confirmable) => unknown;
/** A Handler that may call `confirm`, `setResult` and `repeat`. */
export type JobHandler<T = unknown> = (job: Job<T>) => unknown;
/** A Holder that may call `confirm`. */
export type ConfirmingHolder<R> = (hold: Hold & Confirmable) => R | PromiseLike<R>;
/** The last arguments of a call: options, which may be left out, and a callback. */
export type WithOptions<O, F> = [callback: F] | [options: O, callback: F];

/** Agents with the same url, token and cacert share one connection, which keeps the process alive only during a call. */
export class Agent {
  constructor(options?: AgentOptions);
  /** Runs the callback under a lock, and settles once the release is stored. It rejects with Lost if the hold ended early. */
  lock<R>(name: string, ...args: WithOptions<LockOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Is lock for a leadership. As in Go, a value that is a string or bytes is stored unchanged, and others as JSON. */
  lead<R>(name: string, value: unknown, ...args: WithOptions<HoldOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Adds a job once, and returns its id. The value is sent as JSON, unless it is a Uint8Array. */
  enqueue(queue: string, value: unknown, options?: EnqueueOptions): Promise<string>;
  /** Returns a job's state, and its result once it is done. It rejects with NotFound if nothing is kept of the job. */
  get<T = unknown, R = unknown>(queue: string, id: string): Promise<JobInfo<T, R>>;
  /**
   * Waits for a job that was enqueued with `keepResult`, through any outage. It returns the job's result, or undefined.
   *
   * It rejects with Dead for a dead letter, and with NotFound if the job was canceled or no result is kept. Like `get`, it
   * rejects with RangeError if an integer of the result would be rounded.
   */
  wait<R = unknown>(queue: string, id: string, options?: WaitOptions): Promise<R>;
  /**
   * Removes the job that has an id or a unique key, and returns whether there was one.
   *
   * A running handler loses the job, which is then neither completed, retried nor repeated. A job that is due can still start
   * just afterwards. A request that may have been applied is not sent again: the call rejects with Uncertain.
   */
  cancel(queue: string, job: string | { key: string }): Promise<boolean>;
  /** Replaces the limits of each tenant of a queue, or those of one tenant. After Uncertain, call it again. */
  setTenantLimits(queue: string, limits: TenantLimits): Promise<void>;
  /** Publishes a message like enqueue, and returns its offset. */
  publish(topic: string, value: unknown, options?: PublishOptions): Promise<string>;
  /**
   * Calls the handler for each job, through any outage.
   *
   * A stopping agent grants locks only to processes that a handler may be waiting for, such as the handler's children. If a
   * handler waits for another program that takes a lock, start that program with LATCHKEY_AGENT_WORKER=1.
   *
   * While the agent stops, onError may report the loss of a job or message that has only just arrived. The client gives that job
   * or message back without calling the handler.
   */
  work<T = unknown>(queue: string, ...args: WithOptions<WorkOptions, JobHandler<T>>): Promise<void>;
  /** Is work for the messages of a consumer group. A new group starts at the oldest message. */
  consume<T = unknown>(topic: string, group: string, ...args: WithOptions<WorkOptions & TopicOptions, ConfirmingHandler<T>>): Promise<void>;
  /**
   * Yields each message once, through any outage, and what this process publishes to the same URL after the call. It throws Gap if some
   * may be missing.
   */
  subscribe<T = unknown>(topic: string, options?: SubscribeOptions): Subscription<T>;
}

/** The base of the errors that the client throws. */
export class LatchkeyError extends Error {}
/** Another caller had the lock or leadership when the wait ended. Skip the work, or wait longer. */
export class Held extends LatchkeyError {}
/** The hold has ended, and another caller may have it. Stop working. */
export class Lost extends LatchkeyError {}
/** The queue or the store is full, and nothing was added. Try again when workers have caught up. */
export class Full extends LatchkeyError {}
/** The agent or the cluster was not reached in time, and nothing was changed. Try again. */
export class Unavailable extends LatchkeyError {}
/** The request is wrong, and repeating it does not help. Correct what the message names. */
export class Refused extends LatchkeyError {}
/** The job is not in the queue, and no result is kept. It was canceled, or `keepResult` was missing or has passed. */
export class NotFound extends LatchkeyError {}
/** The job has become a dead letter. The message has its last error. */
export class Dead extends LatchkeyError {}
/** The job had not ended when the wait did. It is not canceled, so wait again or cancel it. */
export class Pending extends LatchkeyError {}

/** Another job has the key, and nothing was added. To take its place, pass `replace: true`. */
export class Duplicate extends LatchkeyError {
  constructor(message: string, id: string);
  /** The job that has the key. */
  readonly id: string;
}

/** The write may have been applied. A release needs no repetition: the lock is free when its lease ends at the latest. */
export class Uncertain extends LatchkeyError {
  /**
   * Repeat an enqueue or publish with this key, within ten minutes. An enqueue with `key` and a cancel have none: repeat them
   * unchanged if they are still wanted.
   */
  idempotencyKey: string | undefined;
}

/** A subscription may have missed messages. Rebuild what depends on them, then subscribe with `after: position`. */
export class Gap extends LatchkeyError {
  constructor(message: string, position: string);
  readonly position: string;
}

/** Thrown by a handler: the job or message becomes a dead letter at once. */
export class Discard extends Error {}

/** Thrown by a handler: the attempt has failed, and the next one follows after that many milliseconds. */
export class Retry extends Error {
  constructor(after: number, message?: string);
  readonly after: number;
}
