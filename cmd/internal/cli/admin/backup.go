package admin

import (
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

// backupName is the file that `latchkey backup` makes.
const backupName = "snapshot.db"

func newBackupCommand(a *app) *cobra.Command {
	var dataDir, backupDir string
	c := &cobra.Command{
		Use:   "backup --data-dir DIR --backup-dir DIR",
		Short: "save the data of a member that is stopped",
		Long: `Save the data of a stopped member as ` + backupName + ` in the backup directory: its checkpoint with the whole WAL
applied. Of several members, take the one whose last entry has the highest term, then index; see "latchkey doctor".
The data directory is only read. "latchkey snapshot restore" takes the file, and so does etcdutl. For a running member,
use "latchkey snapshot save".`,
		Example: `  latchkey backup --data-dir=/var/lib/latchkey --backup-dir=/backup/monday`,
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if dataDir == "" || backupDir == "" {
				return cmdutil.UsageErrorf("backup needs --data-dir and --backup-dir")
			}
			if err := os.MkdirAll(backupDir, 0o700); err != nil {
				return err
			}
			stop := a.ShowProgress(c.Context(), cmdutil.WrittenBelow("backing up", backupDir))
			made, err := cmdutil.Await(c.Context(), func() (server.BackedUp, error) {
				return server.Backup(dataDir, filepath.Join(backupDir, backupName))
			})
			stop()
			if err != nil {
				return err
			}
			return a.Print(savedAnswer(made.File, made.Snapshot))
		},
	}
	c.Flags().StringVar(&dataDir, "data-dir", "", "directory of the member")
	c.Flags().StringVar(&backupDir, "backup-dir", "", "directory for the copy; created if it does not exist")
	return a.AddOutput(c)
}
