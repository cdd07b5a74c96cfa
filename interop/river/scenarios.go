package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// method is a way to enqueue.
type method int

const (
	singly        method = iota // Insert; Enqueue
	inBatches                   // InsertManyFast; EnqueueBatch
	inBulk                      // InsertManyFast; a Producer, which is not atomic
	inTransaction               // InsertTx; the outbox. The transaction also inserts an order.
)

const (
	batchSize = 90    // the limit of EnqueueBatch
	bulkSize  = 5_000 // that of River's benchmark
)

// scenario is one row of the table.
type scenario struct {
	name      string
	method    method
	jobs      int
	perCall   int
	callers   int
	perSecond int  // calls that are started in a second; 0 for as many as are answered
	backlog   bool // the worker and the clock start after the last enqueue
}

var scenarios = []scenario{
	{name: "single16", method: singly, jobs: 10_000, perCall: 1, callers: 16},
	{name: "batch", method: inBatches, jobs: 36_000, perCall: batchSize, callers: 4},
	{name: "bulk", method: inBulk, jobs: 50_000, perCall: bulkSize, callers: 1},
	{name: "backlog", method: inBulk, jobs: 50_000, perCall: bulkSize, callers: 1, backlog: true},
	{name: "latency", method: singly, jobs: 200, perCall: 1, callers: 16, perSecond: 100},
	{name: "tx16", method: inTransaction, jobs: 10_000, perCall: 1, callers: 16},
	{name: "txlatency", method: inTransaction, jobs: 200, perCall: 1, callers: 16, perSecond: 100},
}

// job is the value of every job. As in River's benchmark, it is only a number.
type job struct {
	Number int `json:"n"`
}

// Kind implements river.JobArgs.
func (job) Kind() string { return "bench" }

// system is a job queue that is set up for one scenario.
type system interface {
	// enqueue returns when the jobs are durable.
	enqueue(ctx context.Context, jobs []job) error
	enqueueTx(ctx context.Context, tx pgx.Tx, j job) error
	// work handles jobs until ctx ends.
	work(ctx context.Context, handle func(job)) error
	// unfinished counts the stored jobs that have not succeeded.
	unfinished(ctx context.Context) (int, error)
	// memberCPU returns the CPU time of the servers besides PostgreSQL.
	memberCPU() (time.Duration, error)
	close() error
}

// side is one of the two products.
type side struct {
	name string
	open func(context.Context, *pools, scenario) (system, error)
}

const (
	riverSide = iota
	latchkeySide
)

var sides = [...]side{
	riverSide:    {"River", openRiver},
	latchkeySide: {"Latchkey", openLatchkey},
}
