package admin

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// defragSlackBytes is what a defragmented file may have beyond twice its data.
const defragSlackBytes = 16 << 20

func newDefragCommand(a *app) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "defrag",
		Short: "return the free space of a member's data file to the file system",
		Long: `Shrink the data file of each endpoint in turn, and print its size before and after. Deleted data takes space until it is
compacted, so run "latchkey compact" first. A member needs free disk space for a copy of the data that it keeps.

A Latchkey member keeps serving meanwhile. An etcd member serves no client until it is done. Either finishes even if
this command is interrupted.`,
		Example: "  latchkey defrag\n  latchkey defrag --cluster",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				if err := a.useMembers(c.Context()); err != nil {
					return err
				}
			}
			return a.WithClient(func(cl *client.Client) error { return a.defrag(c.Context(), cl) })
		},
	}
	c.Flags().BoolVar(&all, "cluster", false, "all members, not only the endpoints given")
	return a.AddGlobals(c)
}

func (a *app) defrag(ctx context.Context, cl *client.Client) error {
	failed := 0
	for i, endpoint := range a.Endpoints {
		stop := a.ShowStep(ctx, fmt.Sprintf("defragmenting member %d of %d", i+1, len(a.Endpoints)))
		result, err := defragMember(ctx, cl, endpoint)
		stop()
		if err != nil {
			a.NoteEndpoint(endpoint, err)
			failed++
			continue
		}
		err = a.Print(cmdutil.Answer{Simple: result.print, JSON: result})
		if err != nil {
			return err
		}
		if result.hasMuchHistory {
			a.Notef(`%s: most of the file is history: run "latchkey compact" with a revision after the last deletion `+
				`(on an idle store, write a key first), and defragment again`, endpoint)
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d members were not defragmented", failed, len(a.Endpoints))
	}
	return nil
}

// defragmented is the result for one member. A size that is not known is 0.
type defragmented struct {
	Endpoint   string `json:"endpoint"`
	SizeBefore int64  `json:"size_before_bytes"`
	Size       int64  `json:"size_bytes,omitempty"`

	// hasMuchHistory says that the file is larger than the current keys explain. A compaction keeps the deletions of its
	// own revision, so that also happens right after one.
	hasMuchHistory bool
}

func defragMember(ctx context.Context, cl *client.Client, endpoint string) (defragmented, error) {
	before, err := cl.Status(ctx, endpoint)
	if err != nil {
		return defragmented{}, err
	}
	if err := cl.Defragment(ctx, endpoint); err != nil {
		return defragmented{}, err
	}
	result := defragmented{Endpoint: endpoint, SizeBefore: before.Size}
	if after, err := cl.Status(ctx, endpoint); err == nil { // the work is done either way
		result.Size = after.Size
		result.hasMuchHistory = after.Size > 2*after.SizeInUse+defragSlackBytes
	}
	return result, nil
}

func (d defragmented) print(w *cmdutil.Printer) {
	after := "unknown"
	if d.Size > 0 {
		after = cmdutil.BytesOf(d.Size)
	}
	fmt.Fprintf(w, "Finished defragmenting member[%s]: %s before, %s after\n", d.Endpoint, cmdutil.BytesOf(d.SizeBefore), after)
}
