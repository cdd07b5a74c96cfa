package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

func newSnapshotCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "snapshot",
		Short: "save, inspect and restore snapshots",
		Example: `  latchkey snapshot save backup.db
  latchkey snapshot status backup.db
  latchkey snapshot restore backup.db --data-dir=new`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newSnapshotSaveCommand(a), newSnapshotStatusCommand(a), newSnapshotRestoreCommand(a))
	return c
}

// snapshotFile checks the argument of a command that cannot read a snapshot as a stream.
func snapshotFile(c *cobra.Command, args []string) error {
	if len(args) == 1 && args[0] == cmdutil.StdinArg {
		return cmdutil.UsageErrorf("%s needs a file, not standard input: ./- names a file called -", c.CommandPath())
	}
	return cmdutil.Exactly("FILE")(c, args)
}

// snapshotSilence is how long a member may pause within a snapshot, if --timeout is not longer.
const snapshotSilence = 30 * time.Second

func newSnapshotSaveCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "save FILE",
		Short: "save a snapshot of one member's data",
		Long: `Save a snapshot of one member's data in FILE, which is replaced if it exists. The copy is written to FILE.part, read
back and verified, and renamed to FILE only when it is complete and on disk. The member keeps
serving meanwhile. It works on etcd too, and etcdutl restores what it saves.

With - for FILE the snapshot goes to standard output, and only its SHA-256 is verified. Discard the output unless the
exit code is 0.`,
		Example: `  latchkey snapshot save backup.db
  latchkey snapshot save backup.db --endpoints=10.0.0.1:2379
  latchkey snapshot save - > backup.db`,
		Args: cmdutil.Exactly("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if _, terminal := cmdutil.TerminalOf(a.Out); terminal && args[0] == cmdutil.StdinArg {
				return cmdutil.UsageErrorf("standard output is a terminal: redirect it to a file, and run a container without a TTY")
			}
			if len(a.Endpoints) != 1 {
				return cmdutil.UsageErrorf("a snapshot is of one member: --endpoints has %d", len(a.Endpoints))
			}
			return a.WithEndpoint(a.Endpoints[0], func(cl *client.Client) error { return a.saveSnapshot(c.Context(), cl, args[0]) })
		},
	})
}

var errSilent = errors.New("the member has stopped sending")

func (a *app) saveSnapshot(ctx context.Context, cl *client.Client, file string) error {
	status, err := cl.Status(ctx, a.Endpoints[0])
	if err != nil {
		return err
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
		info, err = server.WriteSnapshot(file, receive)
	}
	stop()
	if err != nil {
		return err
	}
	if status.Leader == 0 {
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

func newSnapshotStatusCommand(a *app) *cobra.Command {
	return a.AddOutput(&cobra.Command{
		Use:   "status FILE",
		Short: "print what a snapshot holds",
		Long: `Read all of a snapshot, of latchkey or of etcd, and print what it holds: hash, revision, number of keys, size and
storage version, as etcdutl does. A damaged one is an error. A database file without a hash at its end is read too.`,
		Example: `  latchkey snapshot status backup.db --output=table`,
		Args:    snapshotFile,
		RunE: func(c *cobra.Command, args []string) error {
			stop := a.ShowStep(c.Context(), "verifying")
			info, err := cmdutil.Await(c.Context(), func() (server.SnapshotInfo, error) {
				info, err := server.ReadSnapshot(args[0], true)
				if errors.Is(err, server.ErrSnapshotUnhashed) {
					return server.ReadSnapshot(args[0], false)
				}
				return info, err
			})
			stop()
			if err != nil {
				return err
			}
			return a.Print(snapshotAnswer(info))
		},
	})
}

// snapshotJSON is a snapshot in JSON.
type snapshotJSON struct {
	Hash            uint32 `json:"hash"`
	Revision        int64  `json:"revision"`
	CompactRevision int64  `json:"compact_revision"`
	Keys            int    `json:"total_keys"`
	Leases          int    `json:"total_leases"`
	Size            int64  `json:"total_size_bytes"`
	Version         string `json:"version"`
	Origin          string `json:"origin"`
	Hashed          bool   `json:"hashed"`
}

func toSnapshotJSON(info server.SnapshotInfo) snapshotJSON {
	return snapshotJSON{
		info.Hash, info.Revision, info.CompactRevision, info.Keys, info.Leases, info.Bytes, info.Version, info.Origin, info.Hashed,
	}
}

func snapshotAnswer(info server.SnapshotInfo) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"}}
	t.Add(fmt.Sprintf("%x", info.Hash), cmdutil.Decimal(info.Revision), cmdutil.Decimal(int64(info.Keys)), cmdutil.BytesOf(info.Bytes), info.Version)
	return cmdutil.Answer{Simple: t.Commas, Table: t, JSON: toSnapshotJSON(info)}
}

func savedAnswer(file string, info server.SnapshotInfo) cmdutil.Answer {
	object := struct {
		File string `json:"file"`
		snapshotJSON
	}{file, toSnapshotJSON(info)}
	t := &cmdutil.Table{Header: []string{"FILE", "HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"}}
	t.Add(file, fmt.Sprintf("%x", info.Hash), cmdutil.Decimal(info.Revision), cmdutil.Decimal(int64(info.Keys)), cmdutil.BytesOf(info.Bytes), info.Version)
	return cmdutil.Answer{Table: t, JSON: object, Simple: cmdutil.Lines("Snapshot saved at %s", file)}
}
