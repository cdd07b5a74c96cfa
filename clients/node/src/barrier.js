// Running a callback as a party of a double barrier.
import { reason } from "./failure.js";
import { hold } from "./grant.js";
import { checkNumber, scalar } from "./order.js";

/**
 * @template R
 * @param {import("./transport.js").Transport} transport @param {string} name @param {number} parties
 * @param {import("../index.js").BarrierOptions} options @param {(party: import("../index.js").Party) => R | PromiseLike<R>} callback
 */
export function barrier(transport, name, parties, { member, ...options }, callback) {
  const params = { parties: checkNumber("parties", parties), member: member === undefined ? undefined : scalar("member", member) };
  /** @type {import("./grant.js").Claim} */
  const claim = {
    order: { do: "enter", name, params },
    what: `barrier ${JSON.stringify(name)}`,
    success: "leave",
    failure: (error) => ({ do: "fail", data: reason(error) }),
  };
  return hold(transport, claim, options, (holding) => {
    const { token, arrival } = holding.grant;
    return callback(holding.view({ token, index: arrival.index, parties: arrival.parties, members: arrival.members }));
  });
}
