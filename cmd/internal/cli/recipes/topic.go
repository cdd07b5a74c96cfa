package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func newTopicCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "topic",
		Short: "publish and subscribe to topics, and manage their groups",
		Long: `Durable topics, as package pubsub has them. Messages are bytes here; programs that use the package put JSON into them
unless told otherwise.`,
		Example: `  latchkey topic pub orders '{"id":7}' --message-key=customer-3 --max-age=24h
  latchkey topic sub orders --earliest
  latchkey topic list
  latchkey topic groups orders
  latchkey topic seek orders billing --since=1h
  latchkey topic trim orders --max-age=1h`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newTopicPub(a), newTopicSub(a), newTopicList(a), newTopicGroups(a), newTopicSeek(a), newTopicTrim(a),
		newTopicWork(a), newTopicDead(a), newTopicRedrive(a), newTopicBury(a), newTopicDelete(a))
	return c
}

// startFlags are the flags that say where to begin.
type startFlags struct {
	earliest bool
	after    string
	since    string
}

func (s *startFlags) bind(f *pflag.FlagSet) {
	f.BoolVar(&s.earliest, "earliest", false, "begin with the oldest message")
	f.StringVar(&s.after, "after", "", "begin after this offset, or this revision")
	f.StringVar(&s.since, "since", "", "begin with messages since this long ago or this time, such as 1h, 2026-01-02 or 2026-01-02T15:04:05Z")
}

// start returns where to begin; ok is false when no flag says so.
func (s *startFlags) start(now time.Time) (start pubsub.Start, ok bool, err error) {
	given := 0
	if s.earliest {
		start, given = pubsub.Earliest(), given+1
	}
	if s.after != "" {
		offset, err := pubsub.ParseOffset(strings.TrimSpace(s.after))
		if err != nil {
			return start, false, cmdutil.UsageErrorf("--after %w", err)
		}
		start, given = pubsub.After(offset), given+1
	}
	if s.since != "" {
		at, err := cmdutil.ParseTimeOrAgo("since", s.since, now)
		if err != nil {
			return start, false, err
		}
		start, given = pubsub.Since(at), given+1
	}
	if given > 1 {
		return start, false, cmdutil.UsageErrorf("--earliest, --after and --since contradict each other")
	}
	return start, given == 1, nil
}

func newTopicList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "list [PATTERN]",
		Short: "list topics",
		Long: `List topics, with what they keep. In a pattern, * stands for one segment of a name, and ** at its end for one or more.
Without a pattern all are listed.`,
		Example: "  latchkey topic list\n  latchkey topic list 'chat/*' --output=json",
		Args:    cmdutil.Between(0, 1),
		RunE: func(c *cobra.Command, args []string) error {
			pattern := strings.Join(append(args, "**")[:1], "")
			return a.WithClient(func(cl *client.Client) error {
				var topics []pubsub.Info
				for info, err := range pubsub.List(c.Context(), cl, pattern) {
					if err != nil {
						return err
					}
					topics = append(topics, info)
				}
				return a.Print(topicsAnswer(topics))
			})
		},
	})
}

func topicsAnswer(topics []pubsub.Info) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"TOPIC", "PARTITIONS", "KEEPS"}}
	for _, info := range topics {
		t.Add(info.Name, strconv.Itoa(info.Partitions), info.Retention.String())
	}
	if topics == nil {
		topics = []pubsub.Info{}
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, info := range topics {
				fmt.Fprintln(w, cmdutil.Printable(info.Name))
			}
		},
		Table: t,
		JSON:  map[string]any{"topics": topics},
	}
}

func newTopicGroups(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "groups TOPIC",
		Short: "print the consumer groups of a topic and their lag",
		Long: `Print the consumer groups of a topic, and how many messages they have not handled. In the table and in JSON, also
who has which partition. Messages that were trimmed before a group had handled them, and consumers that are busy
or have abandoned handlers, are reported on standard error, and in JSON. So is a stall: for five minutes the group has
had messages, and none has succeeded. "stalled" in JSON is its length in seconds.

A key is blocked if its message has been failing for a minute, or for less if the topic may soon trim it. The 20 keys of
each group that have been blocked longest are reported in the same way, with their errors and the commands that bury
their messages. In JSON they are "blocked_keys", and "blocked" counts all.`,
		Example: "  latchkey topic groups orders\n  latchkey topic groups orders --output=table",
		Args:    cmdutil.Exactly("TOPIC"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				t, err := openTopic(c.Context(), cl, args[0])
				if err != nil {
					return err
				}
				names, err := t.Groups(c.Context())
				if err != nil {
					return err
				}
				lags, err := cmdutil.ReadEach(c.Context(), names, func(ctx context.Context, name string) (pubsub.Lag, error) {
					return t.Group(name).Lag(ctx)
				})
				if err != nil {
					return err
				}
				var groups []groupJSON
				for i, name := range names {
					lag := lags[i]
					a.noteTrouble(name, lag)
					group := groupOf(name, lag)
					group.BlockedKeys = blockedKeysOf(lag, a.Suggester(), t.Name(), name)
					a.noteBlockedKeys(group)
					groups = append(groups, group)
				}
				return a.Print(groupsAnswer(groups))
			})
		},
	})
}

// noteTrouble reports what the lag of a group does not show.
func (a *app) noteTrouble(group string, lag pubsub.Lag) {
	if seconds := stalledSeconds(lag.StalledSince); seconds > 0 {
		a.Notef("group %q: stalled: no message has succeeded for %v", group, time.Duration(seconds)*time.Second)
	}
	for _, p := range lag.Partitions {
		if p.Blocked {
			a.Notef("group %q: partition %d is blocked: all keys wait for snoozed, failing or slow messages after %s", group, p.Partition, p.After)
		}
	}
	if lag.Trimmed > 0 {
		a.Notef("group %q: messages trimmed before they were handled: %d", group, lag.Trimmed)
	}
	if lag.TrimmedUnknown {
		a.Notef("group %q: a client may have trimmed unhandled messages without counting them, as it does when the store is full", group)
	}
	for _, m := range lag.Members {
		if m.Abandoned > 0 {
			a.Notef("group %q: abandoned handlers in member %q: %d", group, m.Process, m.Abandoned)
		}
		if m.Busy {
			a.Notef("group %q: member %q is busy: it has no free slot, or its handlers time out or hang", group, m.Process)
		}
	}
}

// openTopic opens a topic. It creates one only if opts have a retention.
func openTopic(ctx context.Context, c *client.Client, name string, opts ...pubsub.Option) (*pubsub.Topic[[]byte], error) {
	t, err := pubsub.Open[[]byte](ctx, c, name, append(opts, pubsub.WithCodec(client.Raw()))...)
	if errors.Is(err, pubsub.ErrUnbounded) {
		return nil, errNoTopic(name)
	}
	return t, withHint(err)
}

func errNoTopic(name string) error {
	return fmt.Errorf("topic %q not found: topic pub creates one with --max-age, --max-bytes, --max-messages or --unlimited", name)
}

// groupJSON is a group in JSON.
type groupJSON struct {
	Group          string            `json:"group"`
	Lag            int64             `json:"lag"`
	Partitions     []partitionJSON   `json:"partitions"`
	Trimmed        int64             `json:"trimmed,omitempty"`
	TrimmedUnknown bool              `json:"trimmed_unknown,omitempty"`
	Stalled        int64             `json:"stalled,omitempty"`
	Blocked        int               `json:"blocked,omitempty"`
	BlockedKeys    []blockedKeyJSON  `json:"blocked_keys,omitempty"`
	Members        []groupMemberJSON `json:"members,omitempty"`
}

type groupMemberJSON struct {
	ID         string `json:"id"`
	Process    string `json:"process"`
	Partitions int    `json:"partitions"`
	Abandoned  int    `json:"abandoned"`
	Busy       bool   `json:"busy"`
}

type partitionJSON struct {
	Partition int           `json:"partition"`
	Owner     string        `json:"owner,omitempty"`
	After     pubsub.Offset `json:"after"`
	Lag       int64         `json:"lag"`
	Blocked   bool          `json:"blocked,omitempty"`
}

func groupOf(name string, lag pubsub.Lag) groupJSON {
	out := groupJSON{Group: name, Lag: lag.Messages, Trimmed: lag.Trimmed, TrimmedUnknown: lag.TrimmedUnknown}
	out.Stalled = stalledSeconds(lag.StalledSince)
	out.Blocked = lag.BlockedKeyCount
	for _, m := range lag.Members {
		out.Members = append(out.Members, groupMemberJSON(m))
	}
	for _, p := range lag.Partitions {
		out.Partitions = append(out.Partitions, partitionJSON{p.Partition, p.Owner, p.After, p.Messages, p.Blocked})
	}
	return out
}

func groupsAnswer(groups []groupJSON) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"GROUP", "PARTITION", "OWNER", "AFTER", "LAG"}}
	for _, g := range groups {
		for _, p := range g.Partitions {
			t.Add(g.Group, strconv.Itoa(p.Partition), p.Owner, p.After.String(), strconv.FormatInt(p.Lag, 10))
		}
	}
	if groups == nil {
		groups = []groupJSON{}
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, g := range groups {
				fmt.Fprintf(w, "%s %d\n", cmdutil.Printable(g.Group), g.Lag)
			}
		},
		Table: t,
		JSON:  map[string]any{"groups": groups},
	}
}

func newTopicSeek(a *app) *cobra.Command {
	var flags startFlags
	var latest bool
	c := &cobra.Command{
		Use:   "seek TOPIC GROUP",
		Short: "move a group to another position in its topic",
		Long: `Move a consumer group: its consumers continue there within moments, and what they are handling may be handled once
more. A group that does not exist is created.`,
		Example: `  latchkey topic seek orders billing --earliest
  latchkey topic seek orders billing --latest
  latchkey topic seek orders billing --since=30m
  latchkey topic seek orders billing --after=1234.0`,
		Args: cmdutil.Exactly("TOPIC", "GROUP"),
		RunE: func(c *cobra.Command, args []string) error {
			start, ok, err := flags.start(time.Now())
			if err != nil {
				return err
			}
			if ok == latest {
				return cmdutil.UsageErrorf("%s takes one of --latest, --earliest, --after and --since", c.CommandPath())
			}
			if latest {
				start = pubsub.Latest()
			}
			return a.WithClient(func(cl *client.Client) error {
				t, err := openTopic(c.Context(), cl, args[0])
				if err != nil {
					return err
				}
				if err := t.Group(args[1]).Seek(c.Context(), start); err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, "OK") },
					JSON:   map[string]any{"group": args[1], "start": start.String()},
				})
			})
		},
	}
	c.Flags().BoolVar(&latest, "latest", false, "begin with the next new message")
	flags.bind(c.Flags())
	return a.AddGlobals(c)
}
