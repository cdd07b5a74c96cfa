// Package sweep checks that every operation happens once, whichever of its requests meets a fault.
//
// A [Row] sets up one exported operation, calls it and counts its effects. Package rows has the table. For each [Fault],
// [Run] starts one trial for each row and each of the row's requests, which a run without a fault has counted. A trial
// has a namespace and clients of its own, and these steps:
//
//  1. Row.Setup prepares the object.
//  2. Op.Call runs, and the fault strikes at one of its requests.
//  3. The error and Op.Effects must agree on one of three verdicts: success and exactly one effect;
//     client.ErrUncertain and at most one; another error and none.
//  4. Op.Works uses the same object again, and releases what is held.
//  5. No key may be left, except Op.Keeps and the client's idempotency keys. The clients are still open then.
//
// In all steps, no write may read at a revision, because that can split the members of etcd before 3.7.
//
// A trial whose call has failed gets a second act. It is run again, and the call is repeated at once, while the requests
// that the first call has left in the background are slow. Both together must have one effect, and succeed unless
// the fault has changed what they act on. Three faults exist for this act alone: the caller gives up before, during or after a request.
//
// A fault can change the count by itself: a restore undoes a write, and a lost session releases a lock. So the count is
// also taken before and after such a fault, and the verdict must hold with or without the difference.
//
// [RunOutages] uses the same rows, and rows for the calls that only read, to check when each call returns while the cluster
// is out of reach.
//
// The trials of one fault run side by side on one cluster. They wait for each other before the cluster is replaced, so
// one restore serves all of them. The package's tests run the table in virtual time on a member in the same process, and
// module interop runs it on etcd.
package sweep
