package store

import (
	"encoding/json"
	"time"
)

// The values of WorkerInfo.Version. From 1 on, workers can cancel one job of a chunk, and report failures and long attempts.
const (
	// ReportsSuccess is the version from which they write schema.SuccessKey.
	ReportsSuccess = 2
	// WorkerVersion is that of current workers.
	WorkerVersion = ReportsSuccess
)

// WorkerInfo is the value of a worker's key.
type WorkerInfo struct {
	Version     int       `json:"version,omitempty"` // 0 for releases before 0.3.0
	Host        string    `json:"host"`
	PID         int       `json:"pid"`
	Concurrency int       `json:"concurrency"`
	Since       time.Time `json:"since"`
	// Timeout is that of jobs without their own, in milliseconds.
	Timeout int64 `json:"timeout,omitempty"`
	// Abandoned counts the handlers that are still running although they were abandoned.
	Abandoned int `json:"abandoned,omitempty"`
}

// Encode returns the key's value.
func (w *WorkerInfo) Encode() []byte {
	b, _ := json.Marshal(w) // fails only for a year above 9999
	return b
}
