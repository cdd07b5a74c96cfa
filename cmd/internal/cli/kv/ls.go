package kv

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

// lsPage is how many keys ls asks for at once.
const lsPage = 1000

func newLsCommand(a *app) *cobra.Command {
	var flags lsFlags
	c := &cobra.Command{
		Use:   "ls [DIRECTORY]",
		Short: "list a directory of keys",
		Long: `List the keys of a directory, and the directories in it, which end with a slash. A directory is nothing but the keys
that begin with its name and a slash, so one that does not exist is empty. With --recursive all keys are listed,
however deep.`,
		Example: `  latchkey ls
  latchkey ls /config
  latchkey ls /config --recursive --output=json`,
		Args: cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			if flags.serializable && flags.consistent {
				return errConsistency
			}
			dir := directory(strings.Join(args, ""))
			return a.WithClient(func(cl *client.Client) error {
				names, revision, err := flags.list(inspecting(c.Context(), flags.serializable), cl, dir)
				if err != nil {
					return err
				}
				return a.Print(lsAnswer(names, revision))
			})
		},
	}
	f := c.Flags()
	f.BoolVar(&flags.recursive, "recursive", false, "all keys, not the directories that they are in")
	f.BoolVar(&flags.sorted, "sort", false, "sort by name (the default)")
	f.Int64Var(&flags.revision, "rev", 0, "as it was at this revision")
	bindConsistency(f, &flags.serializable, &flags.consistent)
	return a.AddGlobals(c)
}

// lsFlags are the flags of ls.
type lsFlags struct {
	recursive, sorted, serializable, consistent bool
	revision                                    int64
}

// list returns what is in the directory dir, which ends with a slash or is empty, all as of one revision. It skips over
// the directories in it, however large they are.
func (f lsFlags) list(ctx context.Context, cl *client.Client, dir string) (names []string, revision client.Revision, err error) {
	options := []client.GetOption{client.KeysOnly(), client.Limit(lsPage)}
	if f.serializable {
		options = append(options, client.Serializable())
	}
	scan := paging.Scan{
		From:     dir,
		End:      keyrange.PrefixEnd(dir),
		Revision: client.Revision(f.revision),
		Snapshot: true,
		Read:     paging.Get(cl, options...),
		Skip:     func(last client.KV) string { return f.subdirectory(dir, last.Key) },
	}
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, 0, err
		}
		revision = page.Revision
		for _, kv := range page.KVs {
			name := cmp.Or(f.subdirectory(dir, kv.Key), kv.Key)
			if len(names) == 0 || names[len(names)-1] != name {
				names = append(names, name)
			}
		}
	}
	return names, revision, nil
}

// subdirectory returns the directory in dir that is listed in place of a key, or "" if the key itself is listed.
func (f lsFlags) subdirectory(dir, key string) string {
	slash := strings.IndexByte(key[len(dir):], '/')
	if slash < 0 || f.recursive {
		return ""
	}
	return key[:len(dir)+slash+1]
}

func lsAnswer(names []string, revision client.Revision) cmdutil.Answer {
	object := struct {
		Revision client.Revision `json:"revision"`
		Names    []cmdutil.Text  `json:"names"`
	}{revision, []cmdutil.Text{}}
	t := &cmdutil.Table{Header: []string{"NAME"}}
	for _, name := range names {
		object.Names = append(object.Names, cmdutil.Text(name))
		t.Add(name)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, name := range names {
				fmt.Fprintln(w, w.Data(name))
			}
		},
		Table: t, JSON: object,
	}
}
