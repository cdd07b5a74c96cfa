// Package ephemeral keeps one key in the store for as long as its owner wants it
// there. The key is attached to a session, is put back when it is deleted or the
// session is replaced, and never overwrites another owner's key. Registrations,
// memberships and persistent keys are built on it.
//
// Callers change the desired state, and one goroutine per key makes the store match:
//
//	Set, Update, Hide ──► desired state ──► write ──► watch the key
//	                                          ▲             │
//	                                          └─────────────┘
//	                     the key, the session or the desired state has changed
//
// That goroutine runs no user code, so a callback that hangs cannot stop it. The
// client owns it: Client.Close ends it and waits for it.
//
// Remove, and a Create that gives up, wait for the deletion through package lifecycle. If they return before it, the
// client's next Key of that name waits for it, and so is never refused as its own duplicate.
//
// Ownership survives sessions, so a key that still has the old lease is moved to
// the new one. See [Config].Owns for how it is recognized.
//
// Every write compares the mod revision that was seen last, so a request whose
// response was lost does no harm when it arrives late. The exception is a creation,
// because a missing key looks the same before the first write and after the last:
// for 30 s after a creation without a response, a removed key is watched and deleted
// again if it appears.
package ephemeral
