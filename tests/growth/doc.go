// Package growth tests that the bytes which the callers of an election, a semaphore, a lock or a barrier receive grow with
// their number, and no faster. The workloads are those of internal/testing/crowd, which interop/bench runs at larger sizes.
package growth
