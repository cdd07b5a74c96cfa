// Package backend implements what the gRPC services and the HTTP probes need of a member.
//
//	rpc's services --+--> Store ---> rpc.Guard ---> Quota ---> node    writes and reads
//	                 '--> Member                                      status, leader, response headers
//	rpc.Guard ----------> Auth                                        users and roles
//	web's probes -------> Health                                      also while the member loads
//
// It starts no goroutine and has no lock. All methods are safe for concurrent use.
//
// # A write
//
//  1. The guard adds the caller to the command. If users or roles have changed before the command is applied, the guard
//     repeats the steps.
//  2. The quota checks the command. One that an alarm forbids fails at once, and nothing is proposed.
//  3. If the command would exceed the store's quota, the NOSPACE alarm is proposed in its place. If it would exceed the
//     quota of its prefix too, it fails at once with that error, and raises no alarm. A command that was granted the
//     reserve passes. So does one that exceeds only its prefix's quota: it is refused when it is applied.
//  4. The node sends the proposal through the log. If the node refuses it at once, the caller gets that error.
//  5. The caller gets the response when this member has applied the command. After step 3 it gets rpcresult.ErrNoSpace,
//     whatever the outcome of the alarm, and also if its context ends first.
//
// [Store.Propose] takes all steps. [Store.ProposeAsMember] and [Store.ProposeTo] begin at step 2.
//
// Invariants:
//
//  1. A command that step 2 or 3 refuses never reaches the log.
//  2. The refusal of step 3 waits for the outcome of the alarm, so a client that then lists the alarms finds it.
//  3. Only Health is used before the member has loaded its data.
package backend
