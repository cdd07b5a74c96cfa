// Limiting, pausing and listing the tenants of a queue.
import { refuseUnknown } from "./errors.js";
import { date } from "./item.js";
import { scalar } from "./order.js";
import { read, writeOnce } from "./requests.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {{name: string, ready: number, delayed: number, running: number, oldest?: string,
 *   limits: {running: number, rate: number, burst: number}, own_limits: boolean, paused: boolean}} TenantFields
 */

/** @param {Transport} transport @param {string} queue @param {import("../index.js").TenantLimits} limits */
export async function setTenantLimits(transport, queue, limits) {
  if (typeof limits !== "object" || limits === null) throw new TypeError("the last argument must be limits, such as { running }");
  const { running = 0, perSecond = 0, burst = 0, tenant, ...rest } = limits;
  refuseUnknown(rest);
  // A name that is undefined must not change the limits of all tenants.
  const params = { tenant: "tenant" in limits ? scalar("tenant", tenant) : undefined, running, rate: perSecond, burst };
  await writeOnce(transport, { do: "limit", name: queue, params }, `limit the tenants of ${JSON.stringify(queue)}`);
}

/** @param {Transport} transport @param {string} queue @param {string} tenant */
export async function resetTenantLimits(transport, queue, tenant) {
  const params = { tenant: scalar("tenant", tenant), reset: "true" };
  await writeOnce(transport, { do: "limit", name: queue, params }, `reset the limits of a tenant of ${JSON.stringify(queue)}`);
}

/** @param {Transport} transport @param {"pause" | "resume"} change @param {string} queue @param {string} tenant */
export async function changeTenant(transport, change, queue, tenant) {
  const params = { tenant: scalar("tenant", tenant) };
  await writeOnce(transport, { do: change, name: queue, params }, `${change} a tenant of ${JSON.stringify(queue)}`);
}

/** @param {Transport} transport @param {string} queue @returns {Promise<import("../index.js").TenantInfo[]>} */
export async function listTenants(transport, queue) {
  const { body } = await read(transport, { do: "tenants", name: queue }, `list the tenants of ${JSON.stringify(queue)}`);
  return body.tenants.map(tenantInfo);
}

/** @param {TenantFields} fields @returns {import("../index.js").TenantInfo} */
function tenantInfo({ name, ready, delayed, running, oldest, limits: stored, own_limits: ownLimits, paused }) {
  const limits = { running: stored.running, perSecond: stored.rate, burst: stored.burst };
  return { name, ready, delayed, running, oldest: date(oldest), limits, ownLimits, paused };
}
