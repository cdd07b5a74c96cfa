// tsc checks here that index.d.ts describes the source: the same exports, with types that the source satisfies.
import type * as declared from "./index.js";
import * as source from "./src/index.js";

export const implemented: typeof declared = source;
export const exported: keyof typeof declared = "" as keyof typeof source;
export const methods: keyof declared.Agent = "" as keyof source.Agent;

export async function usage(agent: declared.Agent, signal: AbortSignal): Promise<number> {
  await agent.work<{ to: string }>("mail", { signal }, (job) => job.value.to.length);
  await agent.consume("orders", "billing", (message) => message.check());
  // @ts-expect-error: an unknown option
  await agent.enqueue("mail", {}, { dealy: 1 });
  return agent.lock("nightly", { wait: 0 }, async ({ token }) => token);
}

export async function confirming(agent: declared.Agent): Promise<void> {
  await agent.work("reports", (job) => job.confirm());
  await agent.lock("nightly", ({ confirm }) => confirm());
}

export async function following(agent: declared.Agent): Promise<number> {
  const id = await agent.enqueue("reports", {}, { key: "k", until: "start", replace: true, keepResult: 1000 });
  await agent.work("reports", (job) => job.repeat({ delay: 1000 }));
  // @ts-expect-error: a message has no result
  await agent.consume("orders", "billing", (message) => message.setResult(1));
  await agent.cancel("reports", { key: "k" });
  return agent.wait<number>("reports", id, { timeout: 1000 });
}

export async function tenants(agent: declared.Agent): Promise<string | undefined> {
  await agent.setTenantLimits("exports", { running: 3, perSecond: 0.5 });
  await agent.work("exports", (job) => job.tenant?.length);
  const id = await agent.enqueue("exports", {}, { tenant: "acme" });
  return (await agent.get("exports", id)).tenant;
}

// A program's tests call its callbacks with values of their own, so these types must not gain required members.
export async function fakes(agent: declared.Agent, item: declared.Item, holder: declared.Holder<void>, handler: declared.Handler): Promise<void> {
  const { signal } = new AbortController();
  const holding: declared.Holding = { signal, stopping: signal, check() {} };
  await holder({ ...holding, token: 1 });
  await handler({ ...holding, ...item, attempt: 1 });
  await agent.lock("nightly", holder);
  await agent.work("mail", handler);
}

export async function locks(agent: declared.Agent): Promise<number> {
  await agent.readLock("schema", { ttl: 30_000 }, ({ check }) => check());
  await agent.semaphore("converters", 8, { permits: 2 }, ({ signal }) => signal.aborted);
  // @ts-expect-error: a permit has no token
  await agent.semaphore("converters", 8, (permit) => permit.token);
  await agent.limit("crm", "acme", 10, 20, { n: 2, wait: 0 });
  await agent.waitGate("schema", { wait: 1000 });
  const share: number = await agent.barrier("import", 3, { member: "a" }, ({ index, parties }) => index / parties);
  return share + await agent.writeLock("schema", ({ token }) => token);
}

export async function jobs(agent: declared.Agent, signal: AbortSignal): Promise<unknown> {
  const ids: string[] = await agent.enqueueMany("rows", new Set([1, 2]), { keepResult: 1000, timeout: 1000 });
  // @ts-expect-error: a string is one value
  await agent.enqueueMany("rows", "ab");
  // @ts-expect-error: a unique key names one job
  await agent.enqueueMany("rows", [1], { key: "k" });
  await agent.workMany<number>("rows", { size: 10, ttl: 30_000 }, (rows) => rows[0].fail(new source.Snooze(rows[0].value)));
  // @ts-expect-error: the size is required
  await agent.workMany("rows", {}, () => {});
  await agent.work("rows", async (job) => {
    job.setProgress((await job.progress<number>() ?? 0) + 1);
    await job.enqueue("mail", {}, { at: await agent.nextTick("@daily"), key: "k" });
    // @ts-expect-error: the completion makes it happen once
    await job.enqueue("mail", {}, { idempotencyKey: "k" });
  });
  await agent.cron("digests", "morning", "@daily", null, { skipIfUnfinished: true, signal });
  // @ts-expect-error: the schedule says when
  await agent.cron("digests", "morning", "@daily", null, { delay: 1 });
  for await (const { result } of agent.watch<unknown, number>("rows", ids[0], { signal })) result?.toFixed();
  for await (const { value } of agent.items<string>("rows", { state: "finished", tenant: "acme" })) value?.trim();
  (await agent.tenants("rows"))[0].limits.perSecond.toFixed();
  return (await agent.get("rows", { key: "k" })).progress;
}

export async function batches(agent: declared.Agent): Promise<Date | undefined> {
  await agent.batch("albums", "holiday", { data: "ada" }, async (batch) => {
    await batch.addAll("photos", { beach: 1 });
    await batch.addAll("photos", new Map([["hill", 2]]), { attempts: 3 });
  });
  await agent.work("photos", (job) => agent.batchOf("albums", job).add("photos", "more", 3));
  await agent.consume("uploads", "albums", (job) => agent.batch("albums", job.uid, { job }, () => {}));
  await agent.followUp<string>("albums", { onSuccess: (job) => job.value.trim(), onFailure: (job) => job.batch.error });
  // @ts-expect-error: both handlers are required
  await agent.followUp("albums", { onSuccess() {} });
  // @ts-expect-error: a batch ends once
  await agent.followUp("albums", { onSuccess: (job) => job.repeat({ delay: 1 }), onFailure() {} });
  return (await agent.waitBatch("albums", "holiday", { timeout: 1000 })).ended;
}

export async function subscriptions(agent: declared.Agent): Promise<string | undefined> {
  const orders = agent.subscribe<number>("orders/*", { match: true });
  const start: string = await orders.started();
  for await (const { topic, value } of orders) topic.repeat(value);
  return orders.position ?? start;
}
