package admin

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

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
