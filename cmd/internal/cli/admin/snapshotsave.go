package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/server"
)

const (
	// snapshotSilence is how long a member may pause within a snapshot, if --timeout is not longer.
	snapshotSilence = 30 * time.Second
	// quorumWaitMax limits the wait for a quorum, because a long --timeout is meant for the transfer.
	quorumWaitMax = 10 * time.Second
)

func newSnapshotSaveCommand(a *app) *cobra.Command {
	var stale bool
	c := &cobra.Command{
		Use:   "save FILE",
		Short: "save a snapshot of one member's data",
		Long: `Save a snapshot of one member's data in FILE, which is replaced if it exists. The copy is written to FILE.part, read
back and verified, and renamed to FILE only when it is complete and on disk. The member keeps
serving meanwhile. It works on etcd too, and etcdutl restores what it saves.

The snapshot has every write that was acknowledged before the command began. If the member cannot confirm that, because
it has no quorum, is a learner or has a CORRUPT alarm, the command fails and keeps FILE.
--stale saves what the member has.

With - for FILE the snapshot goes to standard output, and only its SHA-256 is verified. Discard the output unless the
exit code is 0.`,
		Example: `  latchkey snapshot save backup.db
  latchkey snapshot save backup.db --endpoints=10.0.0.1:2379
  latchkey snapshot save survivor.db --stale
  latchkey snapshot save - > backup.db.part && mv backup.db.part backup.db`,
		Args: cmdutil.Exactly("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if _, terminal := cmdutil.TerminalOf(a.Out); terminal && args[0] == cmdutil.StdinArg {
				return cmdutil.UsageErrorf("standard output is a terminal: redirect it to a file, and run a container without a TTY")
			}
			if len(a.Endpoints) != 1 {
				return cmdutil.UsageErrorf("a snapshot is of one member: --endpoints has %d", len(a.Endpoints))
			}
			return a.WithEndpoint(a.Endpoints[0], func(cl *client.Client) error {
				return adviseStale(a.saveSnapshot(c.Context(), cl, args[0], stale))
			})
		},
	}
	c.Flags().BoolVar(&stale, "stale", false, "save what the member has, even without a quorum: it may lack acknowledged writes")
	return a.AddGlobals(c)
}

// adviseStale adds what to do to an error which says that a snapshot is not current.
func adviseStale(err error) error {
	if !errors.Is(err, symptom.ErrNotCurrent) {
		return err
	}
	return fmt.Errorf("%w; nothing was saved: name a healthy voting member in --endpoints, or pass --stale to save this member's data", err)
}

// currentRevision returns the cluster's revision, once the member has applied all that was acknowledged before the call.
// A linearizable read of a key does that on every version of etcd, and under a NOSPACE alarm too.
func (a *app) currentRevision(ctx context.Context, cl *client.Client, member client.Status) (int64, error) {
	if member.Learner {
		return 0, fmt.Errorf("%w: %s is a learner", symptom.ErrNotCurrent, member.Endpoint)
	}
	if slices.ContainsFunc(member.Errors, isCorruptAlarm) { // etcd would serve the read and the snapshot
		return 0, fmt.Errorf("%w: a CORRUPT alarm puts the data of %s in doubt", symptom.ErrNotCurrent, member.Endpoint)
	}
	reading, cancel := context.WithTimeout(ctx, min(a.Timeout, quorumWaitMax))
	defer cancel()
	read, err := cl.Get(reading, healthKey, client.CountOnly())
	switch {
	case err == nil:
		return int64(read.Revision), nil
	case ctx.Err() != nil, errors.Is(err, client.ErrUnauthenticated):
		return 0, err
	case errors.Is(err, client.ErrPermissionDenied):
		return 0, fmt.Errorf("%w: a snapshot needs the role root", client.ErrPermissionDenied)
	}
	// The cause is not wrapped, because the usual advice for it would be to start a member.
	return 0, fmt.Errorf("%w: %s serves no linearizable read (%s)", symptom.ErrNotCurrent, member.Endpoint, cmdutil.MessageOf(err))
}

// isCorruptAlarm reports whether an error in a member's status is a CORRUPT alarm. A status lists the alarms that affect it.
func isCorruptAlarm(statusError string) bool { return strings.Contains(statusError, "alarm:CORRUPT") }

var errSilent = errors.New("the member has stopped sending")

// saveSnapshot saves a snapshot that is current, unless stale is set. A proxy may send the read and the snapshot to different
// members. So a Latchkey member is asked to confirm the snapshot itself, and a file's revision is compared with the read's.
func (a *app) saveSnapshot(ctx context.Context, cl *client.Client, file string, stale bool) error {
	status, err := cl.Status(ctx, a.Endpoints[0])
	if err != nil {
		return err
	}
	var revision int64
	if !stale {
		revision, err = a.currentRevision(ctx, cl, status)
		if err != nil {
			return err
		}
		ctx = metadata.AppendToOutgoingContext(ctx, latchkeyv1.Current, "true")
	}
	progress := &saveProgress{size: status.Size}
	receive := func(w io.Writer) error {
		defer progress.complete.Store(true)
		return a.receiveSnapshot(ctx, cl, io.MultiWriter(w, progress))
	}
	stop := a.ShowProgress(ctx, progress.status)
	var info server.SnapshotInfo
	if file == cmdutil.StdinArg {
		_, err = cmdutil.Await(ctx, func() (struct{}, error) { return struct{}{}, receive(a.Out) }) // a pipe can block
	} else {
		info, err = server.WriteSnapshotAtLeast(file, revision, receive)
	}
	stop()
	if err != nil {
		return err
	}
	if stale && status.Leader == 0 {
		a.Notef("%s has no leader, so the snapshot may lack the cluster's newest writes", status.Endpoint)
	}
	if file == cmdutil.StdinArg {
		return nil
	}
	return a.Print(savedAnswer(file, info))
}

// saveProgress counts the bytes of a snapshot.
type saveProgress struct {
	size     int64 // expected
	received atomic.Int64
	complete atomic.Bool
}

func (p *saveProgress) Write(b []byte) (int, error) {
	p.received.Add(int64(len(b)))
	return len(b), nil
}

func (p *saveProgress) status(context.Context) string {
	received := p.received.Load()
	switch {
	case p.complete.Load():
		return "verifying " + cmdutil.BytesOf(received)
	case received == 0:
		return "preparing the snapshot"
	}
	return fmt.Sprintf("saving: %s of %s", cmdutil.BytesOf(received), cmdutil.BytesOf(max(p.size, received)))
}

// receiveSnapshot copies a snapshot to w.
func (a *app) receiveSnapshot(ctx context.Context, cl *client.Client, w io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := max(a.Timeout, snapshotSilence)
	silent := time.AfterFunc(silence, func() { cancel(errSilent) })
	defer silent.Stop()
	if !a.TimeoutSet {
		silent.Stop() // the member reads all of its file before it sends the first byte
	}
	_, err := cl.Snapshot(ctx, writerFunc(func(b []byte) (int, error) {
		silent.Stop() // a slow reader of the output is not the member's silence
		defer silent.Reset(silence)
		return w.Write(b)
	}))
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		return fmt.Errorf("%w: %w", errSilent, err)
	}
	return err
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
