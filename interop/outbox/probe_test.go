package outbox_test

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

// step is a moment before or after an SQL statement or a request to the cluster.
type step struct {
	after     bool
	statement string // empty for a request
	commits   bool   // the request stores a receipt
}

// probe is called at each step, and may block. Its error replaces the operation, or after it the response.
type probe func(context.Context, step) error

// probed opens a destination with a new pool and client, which call p once it is open.
func (r *rig) probed(open opener, p probe) box {
	var opened atomic.Bool
	whenOpen := probe(func(ctx context.Context, s step) error {
		if !opened.Load() {
			return nil
		}
		return p(ctx, s)
	})
	b := open(r.withProbe(whenOpen))
	opened.Store(true)
	return b
}

// withProbe returns a copy of r with a new pool and client, which call p.
func (r *rig) withProbe(p probe) *rig {
	connector, err := r.db.Driver().(driver.DriverContext).OpenConnector(r.dsn)
	require.NoError(r, err)
	db := sql.OpenDB(probedConnector{connector, p})
	return r.withPool(db).withClient(grpc.WithChainUnaryInterceptor(p.intercept))
}

func (p probe) around(ctx context.Context, s step, operation func() error) error {
	if err := p(ctx, s); err != nil {
		return err
	}
	if err := operation(); err != nil {
		return err
	}
	s.after = true
	return p(ctx, s)
}

func (p probe) intercept(ctx context.Context, method string, request, response any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	send := func() error { return invoke(ctx, method, request, response, conn, opts...) }
	if !strings.HasPrefix(method, "/etcdserverpb.KV/") {
		return send()
	}
	txn, _ := request.(*pb.TxnRequest)
	return p.around(ctx, step{commits: putsReceipt(txn)}, send)
}

func putsReceipt(txn *pb.TxnRequest) bool {
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool {
		return bytes.HasPrefix(op.GetRequestPut().GetValue(), []byte(`{"outbox":`)) || putsReceipt(op.GetRequestTxn())
	})
}

type probedConnector struct {
	driver.Connector
	probe probe
}

func (c probedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return probedConn{conn, c.probe}, nil
}

// probedConn hides the driver's optional methods, so that database/sql prepares every statement.
type probedConn struct {
	driver.Conn
	probe probe
}

func (c probedConn) Prepare(statement string) (driver.Stmt, error) {
	stmt, err := c.Conn.Prepare(statement)
	if err != nil {
		return nil, err
	}
	return probedStmt{stmt, c.probe, statement}, nil
}

type probedStmt struct {
	driver.Stmt
	probe     probe
	statement string
}

func (s probedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	var result driver.Result
	err := s.probe.around(ctx, step{statement: s.statement}, func() (err error) {
		result, err = s.Stmt.(driver.StmtExecContext).ExecContext(ctx, args)
		return err
	})
	return result, err
}

func (s probedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	var rows driver.Rows
	err := s.probe.around(ctx, step{statement: s.statement}, func() (err error) {
		rows, err = s.Stmt.(driver.StmtQueryContext).QueryContext(ctx, args)
		return err
	})
	if err != nil && rows != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return rows, err
}

// frozenRelay is a relay that is blocked at a step.
type frozenRelay struct {
	resume chan error // takes the probe's result
	cancel func()
	log    *logtest.Recorder
}

// freeze starts a relay, and returns when it is blocked at the first step that matches.
func (r *rig) freeze(open opener, matches func(step) bool) frozenRelay {
	r.Helper()
	reached := make(chan step, 1)
	resume := make(chan error, 1)
	var frozen atomic.Bool
	var log *logtest.Recorder
	openAndNoteLog := func(r *rig) box {
		log = r.log
		return open(r)
	}
	b := r.probed(openAndNoteLog, func(ctx context.Context, s step) error {
		if measuresBacklog(s) || sweepsLocks(s) || !matches(s) {
			return nil
		}
		wasFrozen := frozen.Swap(true)
		if wasFrozen {
			return nil
		}
		reached <- s
		select {
		case err := <-resume:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	cancel := r.start(b.Run)
	r.Logf("a relay is frozen at %+v", receive(r, reached))
	return frozenRelay{resume: resume, cancel: cancel, log: log}
}

// measuresBacklog recognizes the statement of Stats, which runs beside a relay's rounds.
func measuresBacklog(s step) bool { return strings.Contains(s.statement, "created_at") }

// sweepsLocks recognizes the statements that delete unused locks, which run beside the rounds too.
func sweepsLocks(s step) bool { return strings.Contains(s.statement, "FROM latchkey_outbox_lock") }

// afterCommit matches when the rows are in their destination, but not yet deleted.
func afterCommit(s step) bool { return s.commits && s.after }
