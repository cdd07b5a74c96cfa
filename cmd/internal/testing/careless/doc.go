// Package careless holds the tests that run every careless handler against every way to consume, and every careless
// function, order of shutdown and way to end against every way to hold a lock, leadership, share or claim. Batches have a
// table of their own, for fill functions and follow-ups. The tests use virtual time, and need the build tag integration.
// The package has no other code.
//
// It is below cmd because push delivery, one of the ways, is part of the commands.
package careless
