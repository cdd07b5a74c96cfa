// Package space decides which writes of a queue or topic have room, so that a backlog can always drain, and never keeps
// locks, sessions and other applications from writing.
//
// The store's quota and those of the prefixes over the queue or topic are treated alike. A write must fit each of them:
//
//	up to                      there is room for
//	90 %                       producers, and the error texts of retries
//	92 %                       any record of a failure
//	94 %                       what the transaction that ends a job or message produces; see [Draining]
//	a quarter of the reserve   in a prefix, the dead letters that work waits for
//	3/8 of the reserve         the records that healthy work depends on; see [Kind]
//
// Beyond its limit, a write is admitted only if the keys that it adds to hold little. So one application's backlog
// does not stop the others.
//
// A producer calls [Guard.Admit] before each write of new data, and a consumer [Guard.AdmitRecord] before it stores
// what it can do without. The other writes of consumers use [client.WithReserve], and ask nothing.
package space
