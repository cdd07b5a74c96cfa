package queue_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

var rewrite = flag.Bool("rewrite", false, "rewrite testdata/requests.txt")

// A program that does not use a feature, such as tenants, does not pay for it. testdata/requests.txt has what a queue sent
// before there were tenants. Rewrite it only for a change that is meant for all queues.
func TestPlainQueueSendsTheListedRequests(t *testing.T) {
	const listed = "testdata/requests.txt"
	withRig(t, func(t *testing.T, r *rig) {
		var log requestLog
		p := r.connect(grpc.WithChainUnaryInterceptor(log.interceptCall), grpc.WithChainStreamInterceptor(log.interceptStream))
		var err error
		p.Queue, err = queue.Open[string](t.Context(), p.client, "q", queue.WithShards(1), every(120*time.Millisecond))
		require.NoError(t, err)
		log.endStep("Open")

		ready := p.enqueue("plain")
		log.endStep("Enqueue")
		delayed := p.enqueue("plain", queue.Delay(time.Hour))
		log.endStep("Enqueue with Delay")
		inspectStepwise(t, p, &log, ready, delayed)
		workStepwise(t, p, &log)

		if *rewrite {
			require.NoError(t, os.WriteFile(listed, []byte(log.steps.String()), 0o644))
		}
		want, err := os.ReadFile(listed)
		require.NoError(t, err)
		require.Equal(t, string(want), log.steps.String())
	})
}

func inspectStepwise(t *testing.T, p *process, log *requestLog, ready, delayed queue.ID) {
	p.get(ready)
	log.endStep("Get of a ready job")
	p.get(delayed)
	log.endStep("Get of a delayed job")
	for _, err := range p.Items(t.Context(), queue.Filter{}) {
		require.NoError(t, err)
	}
	log.endStep("Items")
	p.stats()
	log.endStep("Stats")
	_, _, err := p.EstimateStats(t.Context())
	require.NoError(t, err)
	log.endStep("EstimateStats")
}

// workStepwise gives the worker one job at a time, and each job takes a while. So no claim races with an end, with which
// it could share a transaction.
func workStepwise(t *testing.T, p *process, log *requestLog) {
	r := p.rig
	endStep := func(name string, runs int) {
		r.Elapse(100 * time.Millisecond)
		log.endStep(name)
		require.Equal(t, runs, r.count("runs"), name)
	}
	stop := p.work(func(_ context.Context, j *queue.Job[string]) error {
		r.add("runs", 1)
		r.Elapse(10 * time.Millisecond)
		if j.Value == "failing" && j.Attempt == 1 {
			return errors.New("the first attempt fails")
		}
		return nil
	})
	endStep("Run with a stored job", 1)
	p.enqueue("plain", queue.Group("g"))
	endStep("a job of a group", 2)
	p.enqueue("failing")
	endStep("a job that fails", 3)
	endStep("its retry", 4)
	p.stats()
	log.endStep("Stats with a worker")
	stop()
	log.endStep("the end of Run")
}

// requestLog describes a client's requests for keys, and its watches.
// It has their operations, conditions and keys, but no values or revisions.
type requestLog struct {
	steps strings.Builder

	mu       sync.Mutex // protects requests
	requests []string   // of the current step
}

// endStep waits until the client is idle. It sorts the step's requests, because goroutines send them in any order.
func (l *requestLog) endStep(name string) {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.Sort(l.requests)
	fmt.Fprintf(&l.steps, "# %s\n%s\n", name, strings.Join(l.requests, ""))
	l.requests = nil
}

func (l *requestLog) add(request string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests = append(l.requests, request)
}

func (l *requestLog) interceptCall(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	l.add(describeRequest(req, ""))
	return invoke(ctx, method, req, reply, cc, opts...)
}

func (l *requestLog) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return loggedStream{stream, l}, nil
}

// loggedStream logs the watches that it creates.
type loggedStream struct {
	grpc.ClientStream
	log *requestLog
}

func (s loggedStream) SendMsg(m any) error {
	if req, ok := m.(*pb.WatchRequest); ok && req.GetCreateRequest() != nil {
		create := req.GetCreateRequest()
		s.log.add("watch " + describeKeys(create.Key, create.RangeEnd) + "\n")
	}
	return s.ClientStream.SendMsg(m)
}

// describeRequest returns the lines of a request for keys, and nothing for any other.
func describeRequest(request any, indent string) string {
	switch r := request.(type) {
	case *pb.RangeRequest:
		return indent + "get " + describeKeys(r.Key, r.RangeEnd) + describeRangeOptions(r) + "\n"
	case *pb.PutRequest:
		return indent + "put " + describeKeys(r.Key, nil) + "\n"
	case *pb.DeleteRangeRequest:
		return indent + "delete " + describeKeys(r.Key, r.RangeEnd) + "\n"
	case *pb.TxnRequest:
		var text strings.Builder
		text.WriteString(indent + "txn\n")
		for _, c := range r.Compare {
			fmt.Fprintf(&text, "%s  if %s %s %s\n", indent, describeKeys(c.Key, c.RangeEnd), c.Target, c.Result)
		}
		text.WriteString(describeOps(r.Success, indent+"  "))
		if len(r.Failure) > 0 {
			text.WriteString(indent + "else\n" + describeOps(r.Failure, indent+"  "))
		}
		return text.String()
	}
	return ""
}

func describeOps(ops []*pb.RequestOp, indent string) string {
	var text strings.Builder
	for _, op := range ops {
		switch r := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			text.WriteString(describeRequest(r.RequestRange, indent))
		case *pb.RequestOp_RequestPut:
			text.WriteString(describeRequest(r.RequestPut, indent))
		case *pb.RequestOp_RequestDeleteRange:
			text.WriteString(describeRequest(r.RequestDeleteRange, indent))
		case *pb.RequestOp_RequestTxn:
			text.WriteString(describeRequest(r.RequestTxn, indent))
		}
	}
	return text.String()
}

func describeRangeOptions(r *pb.RangeRequest) (text string) {
	if r.Limit > 0 {
		text += fmt.Sprint(" limit=", r.Limit)
	}
	if r.KeysOnly {
		text += " keys"
	}
	if r.CountOnly {
		text += " count"
	}
	return text
}

// variablePart matches what differs between runs: records, leases, times and the IDs of workers.
var variablePart = regexp.MustCompile(`[A-Z2-7]{26}|[0-9a-f][0-9a-f.-]{7,}`)

func describeKeys(key, end []byte) string {
	text := fmt.Sprintf("%q", variablePart.ReplaceAll(key, []byte("*")))
	if len(end) > 0 {
		text += fmt.Sprintf("..%q", variablePart.ReplaceAll(end, []byte("*")))
	}
	return text
}
