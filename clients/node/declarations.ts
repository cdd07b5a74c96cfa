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
