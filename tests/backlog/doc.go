// Package backlog measures what calls cost while a queue or topic has a long backlog:
//
//	go test -tags=integration ./tests/backlog -bench . -benchtime 1x -jobs 1000000
//
// Each call has a new client. One member runs in the same process, and another client keeps writing to it, so that a read
// at one revision is a read of the past. A million jobs need about 2 GiB of memory.
package backlog
