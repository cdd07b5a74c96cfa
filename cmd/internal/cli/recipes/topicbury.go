package recipes

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func newTopicBury(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "bury TOPIC GROUP OFFSET...",
		Short: "make messages dead letters of a group, so that their keys go on",
		Long: `Make unhandled messages dead letters of a group, so that the later messages of their keys are delivered. "topic groups"
lists the keys that a failing message blocks. A message that is a dead letter already stays one.

The group may be running or stopped. The running calls of the message's partition are stopped. Those of other messages
are repeated, and use no attempt.

"topic redrive" delivers a buried message again, behind the messages that its key has by then.`,
		Example: "  latchkey topic bury orders billing 1234.0",
		Args:    cmdutil.Between(3, -1),
		RunE: func(c *cobra.Command, args []string) error {
			offsets, err := messageOffsets(args[2:])
			if err != nil {
				return err
			}
			return a.withGroup(c.Context(), args[0], args[1], func(g *pubsub.Group[[]byte]) error {
				for i, offset := range offsets {
					err := g.Bury(c.Context(), offset)
					if err != nil && len(offsets) > 1 {
						return fmt.Errorf("%d of %d messages buried, then: %w", i, len(offsets), err)
					}
					if err != nil {
						return err
					}
				}
				return a.printCount("buried", len(offsets), nil)
			})
		},
	})
}

// messageOffsets parses the offsets of single messages, and drops repetitions.
func messageOffsets(args []string) (offsets []pubsub.Offset, _ error) {
	for _, arg := range args {
		offset, err := pubsub.ParseOffset(strings.TrimSpace(arg))
		if err != nil || offset.Index == math.MaxUint64 { // a revision alone
			return nil, cmdutil.UsageErrorf("%q is not the offset of a message, such as 1234.0: latchkey topic groups shows those that block a key", arg)
		}
		if !slices.Contains(offsets, offset) {
			offsets = append(offsets, offset)
		}
	}
	return offsets, nil
}

// blockedKeyJSON is a blocked key in JSON.
type blockedKeyJSON struct {
	Key       string        `json:"key"`
	Partition int           `json:"partition"`
	Offset    pubsub.Offset `json:"offset"`
	Attempts  int           `json:"attempts"`
	Error     string        `json:"error"`
	Since     time.Time     `json:"since"`
	Bury      string        `json:"bury"` // the command
}

func blockedKeysOf(lag pubsub.Lag, shell cmdutil.Suggester, topic, group string) (keys []blockedKeyJSON) {
	for _, k := range lag.BlockedKeys {
		keys = append(keys, blockedKeyJSON{
			Key: k.Key, Partition: k.Partition, Offset: k.Offset, Attempts: k.Attempts, Error: k.Error, Since: k.Since.UTC(),
			Bury: shell.Suggest("topic bury", cmdutil.Arg{Text: topic}, cmdutil.Arg{Text: group}, cmdutil.Arg{Text: k.Offset.String()}),
		})
	}
	return keys
}

// noteBlockedKeys reports the blocked keys of a group.
func (a *app) noteBlockedKeys(g groupJSON) {
	for _, k := range g.BlockedKeys {
		a.Notef("group %q: key %q is blocked since %s, after %d attempts: %q", g.Group, k.Key, k.Since.Format(time.RFC3339), k.Attempts, k.Error)
		a.Notef("repair the cause, or run: %s", k.Bury)
	}
	if more := g.Blocked - len(g.BlockedKeys); more > 0 {
		a.Notef("group %q: further blocked keys: %d", g.Group, more)
	}
}
