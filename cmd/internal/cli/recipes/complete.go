package recipes

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// nameSource returns names for an argument, at least those with the prefix. args are the arguments before it. If it
// fails, it returns the names that it has found so far.
type nameSource func(ctx context.Context, c *client.Client, args []string, prefix string) []string

// AddCompletion makes c and the commands below it complete the arguments that their use lines call QUEUE, TOPIC and
// GROUP, and the names of locks and elections.
func AddCompletion(shared *cmdutil.App, c *cobra.Command) {
	for _, sub := range c.Commands() {
		AddCompletion(shared, sub)
	}
	var sources []nameSource
	for _, word := range strings.Fields(c.Use)[1:] {
		sources = append(sources, sourceOf(c, strings.Trim(word, "[]")))
	}
	if c.ValidArgsFunction != nil || !slices.ContainsFunc(sources, func(s nameSource) bool { return s != nil }) {
		return
	}
	c.ValidArgsFunction = func(c *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(sources) || sources[len(args)] == nil {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return shared.Complete(c, prefix, func(ctx context.Context, cl *client.Client) []string {
			return sources[len(args)](ctx, cl, args, prefix)
		}), cobra.ShellCompDirectiveNoFileComp
	}
}

// sourceOf returns the source for a word of a use line, or nil.
func sourceOf(c *cobra.Command, word string) nameSource {
	switch word {
	case "QUEUE":
		return queueNames
	case "TOPIC", "PATTERN":
		return topicNames
	case "GROUP":
		return groupNames
	case "NAME", "PREFIX":
		if form := contenderKeys[strings.Fields(c.CommandPath())[1]]; form != nil {
			return func(ctx context.Context, cl *client.Client, _ []string, prefix string) []string {
				return contendedNames(ctx, cl, prefix, form)
			}
		}
	}
	return nil
}

func queueNames(ctx context.Context, c *client.Client, _ []string, _ string) []string {
	names, _ := queue.List(ctx, c)
	return names
}

func topicNames(ctx context.Context, c *client.Client, _ []string, prefix string) (names []string) {
	directory := prefix[:strings.LastIndexByte(prefix, '/')+1]
	for info, err := range pubsub.List(ctx, c, directory+"**") {
		if err != nil || len(names) == cmdutil.CompletionsMax {
			break
		}
		if strings.HasPrefix(info.Name, prefix) {
			names = append(names, info.Name)
		}
	}
	return names
}

// groupNames returns the groups of the topic in the argument before.
func groupNames(ctx context.Context, c *client.Client, args []string, _ string) (names []string) {
	if len(args) > 0 {
		if t, err := openTopic(ctx, c, args[len(args)-1]); err == nil {
			names, _ = t.Groups(ctx)
		}
	}
	return names
}

// contenderKeys has, for each top-level command, the form of its holders' keys as in docs/internals/keys.md. The groups are the
// name and the lease.
var contenderKeys = map[string]*regexp.Regexp{
	"lock":      lockKey,
	"elect":     lockKey,
	"rwlock":    regexp.MustCompile(`^(.+)/(?:read|write)/([0-9a-f]{8,16})\.\d+$`),
	"semaphore": regexp.MustCompile(`^(.+)/([0-9a-f]{8,16})\.\d+$`),
	"locks":     regexp.MustCompile(`^(.+?)(?:/read|/write)?/([0-9a-f]{8,16})(?:\.\d+)?$`),
}

var (
	lockKey = regexp.MustCompile(`^(.+)/([0-9a-f]{8,16})$`)
	// otherRecipe matches the names that the keys of elections, barriers and read-write locks seem to have.
	otherRecipe = regexp.MustCompile(`(\.prio|/g/[ma]|/read|/write)$`)
	// backlog matches the start of a queue's or topic's keys, of which there can be millions.
	backlog = regexp.MustCompile(`^(q/.+?/[ijkmpruwx]/|topic/[^:]*:)`)
)

const contendedPage = 5000

// contendedNames scans the keys with a prefix for holders and waiters. Unlike lock.List it finds every kind of lock, and
// has a result if ctx ends first.
func contendedNames(ctx context.Context, c *client.Client, prefix string, form *regexp.Regexp) (names []string) {
	seen, end := make(map[string]bool), client.FromKey()
	if prefix != "" {
		end = client.Range(prefix + "\xff")
	}
	for from, more := prefix, true; more && len(names) < cmdutil.CompletionsMax; {
		page, err := c.Get(ctx, from, end, client.KeysOnly(), client.Limit(contendedPage))
		if err != nil {
			break
		}
		for _, kv := range page.KVs {
			if kv.Key < from {
				continue
			}
			if start := backlog.FindString(kv.Key); start != "" {
				from = keyrange.PrefixEnd(start)
				continue
			}
			from = kv.Key + "\x00"
			match := form.FindStringSubmatch(kv.Key)
			if match == nil || seen[match[1]] || otherRecipe.MatchString(match[1]) {
				continue
			}
			if seen[match[1]] = true; kv.Lease == 0 { // etcd may omit leases from a keys-only read
				kv, _ = c.GetOne(ctx, kv.Key)
			}
			if kv.Lease.String() == match[2] {
				names = append(names, match[1])
			}
		}
		more = page.More
	}
	return names
}
