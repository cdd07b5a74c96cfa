package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// retentionFlags are the flags that say what a topic keeps.
type retentionFlags struct {
	age       time.Duration
	bytes     int64
	messages  int64
	unlimited bool
}

// bind adds the flags. Their help texts begin with keep.
func (r *retentionFlags) bind(f *pflag.FlagSet, keep string) {
	f.DurationVar(&r.age, "max-age", 0, keep+" its messages that long")
	cmdutil.SizeVar(f, &r.bytes, "max-bytes", keep+" this many bytes, with about 330 of overhead for each record")
	f.Int64Var(&r.messages, "max-messages", 0, keep+" this many messages")
	f.BoolVar(&r.unlimited, "unlimited", false, keep+" everything")
}

// noteOtherLimits says so if a topic exists with other limits than the flags give.
func (a *app) noteOtherLimits(ctx context.Context, cl *client.Client, topic string, flags retentionFlags) {
	given := pubsub.Retention{Age: flags.age, Bytes: flags.bytes, Messages: flags.messages}
	if given == (pubsub.Retention{}) && !flags.unlimited {
		return
	}
	if _, info, err := pubsub.Inspect(ctx, cl, topic); err == nil && info.Retention != given {
		a.Notef("topic %q keeps its retention (%s); latchkey topic trim changes it", topic, info.Retention)
	}
}

// retention returns the limits, and whether any flag was given.
func (r *retentionFlags) retention(f *pflag.FlagSet) (limits pubsub.Retention, given bool, err error) {
	for name, value := range map[string]int64{"max-age": int64(r.age), "max-bytes": r.bytes, "max-messages": r.messages} {
		switch {
		case !f.Changed(name):
		case value <= 0:
			return limits, false, cmdutil.UsageErrorf("--%s=%s: must be positive; --unlimited removes all limits", name, f.Lookup(name).Value)
		case r.unlimited:
			return limits, false, cmdutil.UsageErrorf("--unlimited contradicts --%s", name)
		}
	}
	limits = pubsub.Retention{Age: r.age, Bytes: r.bytes, Messages: r.messages}
	return limits, r.unlimited || limits != pubsub.Retention{}, nil
}

func newTopicTrim(a *app) *cobra.Command {
	var flags retentionFlags
	c := &cobra.Command{
		Use:   "trim TOPIC",
		Short: "apply a topic's retention now, or change it",
		Long: `Delete the messages that exceed the topic's retention, also on a full store, and print the number of deleted keys.

Flags replace the whole retention first. A limit that they change stays when programs open the topic with other limits.
Keys that must be deleted before there is room to store the limits are not counted.`,
		Example: "  latchkey topic trim orders\n  latchkey topic trim orders --max-age=1h --max-bytes=100MiB",
		Args:    cmdutil.Exactly("TOPIC"),
		RunE: func(c *cobra.Command, args []string) error {
			limits, given, err := flags.retention(c.Flags())
			if err != nil {
				return err
			}
			return a.WithClientAs(client.Config{Logger: a.Warnings()}, func(cl *client.Client) error {
				if given { // before the topic is opened, which warns of limits that do not fit
					if err := setRetention(c.Context(), cl, args[0], limits); err != nil {
						return err
					}
				}
				t, err := openTopic(c.Context(), cl, args[0])
				if err != nil {
					return err
				}
				trimmed, err := t.Trim(c.Context())
				if err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, trimmed.Keys) },
					JSON:   map[string]any{"deleted": trimmed.Keys, "before": trimmed.Before},
				})
			})
		},
	}
	flags.bind(c.Flags(), "from now on the topic keeps")
	return a.AddGlobals(c)
}

// setRetention replaces the limits of an existing topic.
func setRetention(ctx context.Context, c *client.Client, name string, limits pubsub.Retention) error {
	t, _, err := pubsub.Inspect(ctx, c, name)
	if errors.Is(err, pubsub.ErrNoTopic) {
		return errNoTopic(name)
	}
	if err != nil {
		return withHint(err)
	}
	return t.SetRetention(ctx, limits)
}
