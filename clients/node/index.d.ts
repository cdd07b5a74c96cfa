// Locks, elections, rates, queues, batches, topics and barriers through "latchkey agent". All durations are in milliseconds.
// docs/agent.md has the rules.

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
   * Limits each request that waits for nobody, such as enqueue, get or cancel, with its repetitions. Default: 30 s.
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
 * loop for 20 s, or for a longer `ttl`, loses its locks and leaderships. A handler that blocks keeps its job until the job's timeout,
 * or else for 30 minutes.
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

/** The permits of a semaphore. They have no token. */
export type Permit = Holding & Confirmable;

/** A party of a barrier. If another party fails, it is lost with Broken. */
export interface Party extends Hold, Confirmable {
  /** Counts from 0, and differs for each party. */
  readonly index: number;
  readonly parties: number;
  readonly members: readonly string[];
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

/** Each job that a handler gets also has this. */
export interface Running {
  /**
   * Adds a job that exists only if this job's completion is stored, and resolves to its id. It need not be awaited: the
   * completion waits for it, and an error that was not awaited fails the attempt.
   */
  readonly enqueue: (queue: string, value: unknown, options?: JobOptions) => Promise<string>;
  /** Gives this job the outcome of that exception when the handler ends, whatever the handler's own outcome is. */
  readonly fail: (error: unknown) => void;
  /** Sets what `get`, `watch` and later attempts see, as JSON of at most 4 KiB. It is cheap in a loop. */
  readonly setProgress: (value: unknown) => void;
  /** Returns the last progress, also of an earlier attempt. */
  readonly progress: <P = unknown>() => Promise<P | undefined>;
}

/** What a handler of `work` or `workMany` gets. */
export type Job<T = unknown> = Delivery<T> & Confirmable & Completable & Running;

/** What a handler of `followUp` gets. Its value is the batch's data. */
export type FollowUp<T = unknown> = Delivery<T> & Confirmable & Omit<Completable, "repeat"> & Running & { readonly batch: BatchStatus };

export interface FollowUpHandlers<T = unknown> {
  onSuccess: (job: FollowUp<T>) => unknown;
  /** Runs if `job.batch` has an error. */
  onFailure: (job: FollowUp<T>) => unknown;
}

/** Values by their keys. */
export type BatchJobs = Readonly<Record<string, unknown>> | Iterable<readonly [key: string, value: unknown]>;

/** Adds jobs to a batch, once for each key. Like a job's `enqueue`, its calls need not be awaited. */
export interface BatchAdder {
  readonly add: (queue: string, key: string, value: unknown, options?: BatchJobOptions) => Promise<void>;
  readonly addAll: (queue: string, jobs: BatchJobs, options?: BatchJobOptions) => Promise<void>;
}

/** A batch that is being filled. */
export interface Batch extends BatchAdder, Holding, Confirmable {
  readonly id: string;
}

export interface BatchStatus {
  readonly id: string;
  readonly pending: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly sealed: boolean;
  readonly canceled: boolean;
  /** Whether it was not sealed in time. */
  readonly abandoned: boolean;
  readonly retryable: boolean;
  readonly started: Date;
  readonly ended?: Date;
  /** Is set if it has ended without success. */
  readonly error?: string;
}

export interface TenantInfo {
  readonly name: string;
  readonly ready: number;
  readonly delayed: number;
  readonly running: number;
  readonly oldest?: Date;
  /** 0 is no limit. */
  readonly limits: { readonly running: number; readonly perSecond: number; readonly burst: number };
  /** Whether the limits are its own, and not the queue's. */
  readonly ownLimits: boolean;
  readonly paused: boolean;
}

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

/** A run of a job that has failed. */
export interface FailedAttempt {
  readonly started: Date;
  readonly took: number;
  /** Its host and process id. */
  readonly worker: string;
  readonly error: string;
}

/** A job as `get` finds it. A finished job has `time` and `data` only if the queue's record has its data. */
export interface JobInfo<T = unknown, R = unknown> {
  readonly id: string;
  /** "delayed" includes a wait for a retry. "running" means that a worker has claimed the job. Only "done" is a success. */
  readonly state: "ready" | "delayed" | "running" | "done" | "dead" | "canceled" | "replaced" | "expired";
  /** The job's unique key. */
  readonly key?: string;
  /** What the handler has passed to `setResult`. Reading it throws RangeError if an integer would be rounded. */
  readonly result?: R;
  /** What a handler has passed to `setProgress`. Reading it throws RangeError if an integer would be rounded. */
  readonly progress?: unknown;
  readonly lastError?: string;
  /** The stack of the last failure, with its causes. */
  readonly traceback?: string;
  /** The worker that runs the job, or has completed it. */
  readonly worker?: string;
  /** The last five failed attempts, oldest first. */
  readonly history: readonly FailedAttempt[];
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

export interface TTLOptions {
  /** The TTL of the session that holds it, from 2 s to 24 h. Each TTL in use has a connection. Default: the agent's --ttl. */
  ttl?: number;
}

export interface StopOptions {
  /** Ends the call or the iteration, without an error. */
  signal?: AbortSignal;
}

export interface HoldOptions extends TTLOptions {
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

export interface SemaphoreOptions extends LockOptions {
  /** How many to take. Default: 1. */
  permits?: number;
}

export interface LimitOptions {
  /** How many permits to take. Default: 1. */
  n?: number;
  /** The call then rejects with Limited, or with Unavailable in an outage. 0 only asks. Default: no limit. */
  wait?: number;
  /** Ends the wait. */
  signal?: AbortSignal;
}

export interface GateOptions {
  /** The call then rejects with Held, or with Unavailable in an outage. 0 looks once. Default: no limit. */
  wait?: number;
  /** Ends the wait. */
  signal?: AbortSignal;
}

export interface BarrierOptions extends HoldOptions {
  /** Names this party in `members`. */
  member?: string;
  /** Ends the wait to enter, or the wait for the others to leave. During the callback, it breaks the barrier at the callback's end. */
  signal?: AbortSignal;
}

export interface AddOptions {
  /** A name with a colon is refused, as is a lone surrogate, or a NUL in the name of a job's header. */
  headers?: Record<string, string>;
  /** For ten minutes, another call with this key adds nothing. Default: a new one for each call. */
  idempotencyKey?: string;
}

/** The options that every call which adds jobs has. */
export interface CommonJobOptions extends Pick<AddOptions, "headers"> {
  /** The number of failures that make the job a dead letter. Infinity means no limit. Default: 20, and no limit with a group. */
  attempts?: number;
  /** The jobs of a group run one at a time, in order. */
  group?: string;
  /** Whose job it is. Tenants take turns, and a tenant's jobs run in any order. It excludes `group`. */
  tenant?: string;
  /** 0 is first. */
  priority?: number;
  /** Limits each attempt. The handler then loses the job. Default: the worker's `timeout`. */
  timeout?: number;
}

export interface BatchJobOptions extends CommonJobOptions {
  delay?: number;
  /** When the job can run, in place of `delay`. */
  at?: Date;
}

export interface JobOptions extends BatchJobOptions {
  /**
   * The job's unique key. While another job has it, the call rejects with Duplicate. A job has one unique key, so this excludes
   * `idempotencyKey`, and a request that may have been applied is not sent again: the call rejects with Uncertain.
   */
  key?: string;
  /** Frees the key when the job is done or dead, or already when it starts. Default: "done". */
  until?: "done" | "start";
  /** Cancels the job that has the key, in place of Duplicate. The new job has a new id, and inherits nothing. */
  replace?: boolean;
  /** How long `get` and `wait` find the job's outcome after its end. */
  keepResult?: number;
  /** A queue with this many jobs rejects with Full. */
  maxLength?: number;
}

export interface EnqueueOptions extends JobOptions, AddOptions {}

export interface EnqueueManyOptions extends BatchJobOptions, Pick<JobOptions, "keepResult">, AddOptions {}

/** An error of `enqueueMany` after its first request also has this. */
export interface PartlyAdded {
  /** The leading jobs that are known to be added. */
  readonly ids: string[];
  /** The same call with this key adds the rest, within ten minutes. */
  readonly idempotencyKey: string;
}

export interface CronOptions extends CommonJobOptions, Pick<JobOptions, "keepResult">, StopOptions {
  /** The latest missed tick fires once, unless it is later than this. Default: no limit. */
  catchUp?: number;
  /** Skips a tick while the entry's last job has not finished. */
  skipIfUnfinished?: boolean;
}

export interface NextTickOptions {
  /** Default: now. */
  since?: Date;
}

/** `tenant`, `key` and `group` are refused if they are present but undefined. */
export interface ItemsOptions {
  /** Default: ready, delayed and running. "finished" is done, canceled, replaced and expired. */
  state?: JobInfo["state"] | "finished";
  tenant?: string;
  /** The unique key. */
  key?: string;
  group?: string;
  /** A part of the last error. */
  error?: string;
  since?: Date;
  until?: Date;
  /** The most jobs to yield. Default: all. */
  limit?: number;
}

export interface BatchOptions extends TTLOptions {
  /** The value of the follow-up, as JSON. Default: null. */
  data?: unknown;
  /** Lets an operator retry the batch after it has failed. */
  allowRetry?: boolean;
  /** How long the batch is kept after the batch's end. */
  keep?: number;
  /** How long the batch may stay unsealed before it is abandoned. */
  sealTimeout?: number;
  /** Pass it in a handler, whose second run then adds nothing and gets no error. */
  job?: Delivery;
  /** Aborts the batch's signal, and leaves the batch unsealed. */
  signal?: AbortSignal;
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
  /** Ends the wait, and leaves the job or batch as it is. */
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

export interface WorkOptions extends TTLOptions {
  /** Limits each attempt at a message, or at a job without a timeout of its own. */
  timeout?: number;
  /** Default: 1. The agent allows up to 4,096. */
  concurrency?: number;
  /** Stops the worker. The call resolves when the running handlers have finished. An agent that does not respond adds 15 s or more. */
  signal?: AbortSignal;
}

export interface WorkManyOptions extends WorkOptions {
  /** The most jobs for one call of the handler. `size` times `concurrency` is at most 4,096. */
  size: number;
  /** How long the first job waits for more. Default: 1 s. */
  wait?: number;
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

/** A return completes the work, and its value is ignored. An exception fails the attempt; see also Discard, Retry and Snooze. */
export type Handler<T = unknown> = (delivery: Delivery<T>) => unknown;
export type Holder<R> = (hold: Hold) => R | PromiseLike<R>;
/** A Handler that may call `confirm`. */
export type ConfirmingHandler<T = unknown> = (delivery: Delivery<T> & Confirmable) => unknown;
/** A Handler that may use all that a Job has. */
export type JobHandler<T = unknown> = (job: Job<T>) => unknown;
/** A Holder that may call `confirm`. */
export type ConfirmingHolder<R> = (hold: Hold & Confirmable) => R | PromiseLike<R>;
/** The last arguments of a call: options, which may be left out, and a callback. */
export type WithOptions<O, F> = [callback: F] | [options: O, callback: F];

/** Agents with the same url, token and cacert share one connection for each TTL, which keeps the process alive only during a call. */
export class Agent {
  constructor(options?: AgentOptions);
  /** Runs the callback under a lock, and settles once the release is stored. It rejects with Lost if the hold ended early. */
  lock<R>(name: string, ...args: WithOptions<LockOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Is lock for one of the readers of a read-write lock. Its token is no fencing token. */
  readLock<R>(name: string, ...args: WithOptions<LockOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Is lock for the writer of a read-write lock. */
  writeLock<R>(name: string, ...args: WithOptions<LockOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Is lock for permits of a semaphore that has `limit` of them. */
  semaphore<R>(name: string, limit: number, ...args: WithOptions<SemaphoreOptions, (permit: Permit) => R | PromiseLike<R>>): Promise<R>;
  /** Is lock for a leadership. As in Go, a value that is a string or bytes is stored unchanged, and others as JSON. */
  lead<R>(name: string, value: unknown, ...args: WithOptions<HoldOptions, ConfirmingHolder<R>>): Promise<R>;
  /** Waits for permits. Each key gets `rate` of them a second, and `burst` at once. */
  limit(name: string, key: string, rate: number, burst: number, options?: LimitOptions): Promise<void>;
  /** Waits until a gate is open. */
  waitGate(name: string, options?: GateOptions): Promise<void>;
  /** Runs the callback when all parties have entered, and settles when all have left. An exception breaks the barrier. */
  barrier<R>(name: string, parties: number, ...args: WithOptions<BarrierOptions, (party: Party) => R | PromiseLike<R>>): Promise<R>;
  /** Adds a job once, and returns its id. The value is sent as JSON, unless it is a Uint8Array. */
  enqueue(queue: string, value: unknown, options?: EnqueueOptions): Promise<string>;
  /** Adds a job for each value, and returns their ids in order. It is not atomic: see PartlyAdded. */
  enqueueMany(queue: string, values: Iterable<unknown> & object, options?: EnqueueManyOptions): Promise<string[]>;
  /** Returns a job's state, and its result once it is done. It rejects with NotFound if nothing is kept of the job. */
  get<T = unknown, R = unknown>(queue: string, job: string | { key: string }): Promise<JobInfo<T, R>>;
  /** Yields a job and its changes until its end, through any outage. A slow reader skips changes, but never the end. */
  watch<T = unknown, R = unknown>(queue: string, id: string, options?: StopOptions): AsyncGenerator<JobInfo<T, R>, void>;
  /** Yields the jobs that match all the options. */
  items<T = unknown, R = unknown>(queue: string, options?: ItemsOptions): AsyncGenerator<JobInfo<T, R>, void>;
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
  /** Gives a tenant the queue's limits again. */
  resetTenantLimits(queue: string, tenant: string): Promise<void>;
  /** Starts no further jobs of a tenant until `resumeTenant`. */
  pauseTenant(queue: string, tenant: string): Promise<void>;
  resumeTenant(queue: string, tenant: string): Promise<void>;
  tenants(queue: string): Promise<TenantInfo[]>;
  /** Adds a job at each tick of the schedule, through any outage. Processes that run the same entry add one job together. */
  cron(queue: string, entry: string, schedule: string, value: unknown, options?: CronOptions): Promise<void>;
  /** Deletes what is stored of an entry that no process runs any more. */
  forgetCron(queue: string, entry: string): Promise<void>;
  /** Returns a schedule's next tick, for the option `at`. */
  nextTick(schedule: string, options?: NextTickOptions): Promise<Date>;
  /**
   * Creates a batch, which the callback fills, and seals it. After an exception, the same call adds the rest.
   * It rejects with Exists if the id is taken.
   */
  batch<R>(set: string, id: string, ...args: WithOptions<BatchOptions, (batch: Batch) => R | PromiseLike<R>>): Promise<R>;
  /** Lets the handler of a batch's job add to that batch. */
  batchOf(set: string, job: Delivery): BatchAdder;
  /** It rejects with NotFound if nothing is kept of the batch. */
  batchStatus(set: string, id: string): Promise<BatchStatus>;
  /** Waits for a batch's end, through any outage. It rejects with Failed, Pending or NotFound. */
  waitBatch(set: string, id: string, options?: WaitOptions): Promise<BatchStatus>;
  /** Is work for the batches of a set that have ended. */
  followUp<T = unknown>(set: string, ...args: WithOptions<WorkOptions, FollowUpHandlers<T>>): Promise<void>;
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
  /**
   * Is work for several jobs at once. The handler's outcome applies to all, except those on which it has called `fail`.
   *
   * A lost job ignores `setResult`, `setProgress` and `repeat`. If its Lost ends the handler, the others go back without a failed attempt.
   *
   * A job that has waited for a free call for 10 s or a quarter of its timeout goes back to the queue, and counts no attempt.
   */
  workMany<T = unknown>(queue: string, options: WorkManyOptions, handler: (jobs: Job<T>[]) => unknown): Promise<void>;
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
/** The wait for a lock, leadership, gate or barrier has ended. Skip the work, or wait longer. */
export class Held extends LatchkeyError {}
/** The hold has ended, and another caller may have it. Stop working. */
export class Lost extends LatchkeyError {}
/** Another party of the barrier has failed. Stop working. */
export class Broken extends Lost {}
/** A batch has that id, and nothing was added. */
export class Exists extends LatchkeyError {}
/** The queue or the store is full, and nothing was added. Try again when workers have caught up. */
export class Full extends LatchkeyError {}
/** The agent or the cluster was not reached in time, and nothing was changed. Try again. */
export class Unavailable extends LatchkeyError {}
/** The request is wrong, and repeating it does not help. Correct what the message names. */
export class Refused extends LatchkeyError {}
/** Nothing is kept of the job or batch. A job was canceled, or `keepResult` was missing or has passed. */
export class NotFound extends LatchkeyError {}
/** The job has become a dead letter. The message has its last error. */
export class Dead extends LatchkeyError {}
/** The job or batch had not ended when the wait did. It is not canceled, so wait again or cancel it. */
export class Pending extends LatchkeyError {}

/** The rate has no permits in time. If this leaves a handler, also as a cause, the job or message is snoozed. */
export class Limited extends LatchkeyError {
  constructor(message: string, retryAfter: number);
  /** The milliseconds until the permits exist. */
  readonly retryAfter: number;
}

/** The batch has ended without success. */
export class Failed extends LatchkeyError {
  constructor(message: string, status: BatchStatus);
  readonly status: BatchStatus;
}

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

/** Thrown by a handler: the job or message comes again after that many milliseconds, and no attempt has failed. */
export class Snooze extends Error {
  constructor(after: number);
  readonly after: number;
}
