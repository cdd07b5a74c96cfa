package schema

import "github.com/latchkey-go/latchkey/internal/layout"

// progressKept is for how many seconds a job's progress outlasts its last write, unless the job's end deletes it.
const progressKept = 7 * 24 * 60 * 60

// ProgressKey has what a job's handler has last reported.
func ProgressKey(job string) string { return layout.QueueProducers + "progress/" + job }

// PutProgress returns the write of a job's progress.
func PutProgress(job string, value []byte) Op {
	return Op{Kind: OpPut, Key: ProgressKey(job), Value: value, TTL: progressKept, Optional: true}
}
