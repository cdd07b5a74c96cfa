package recipes

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// nameSource returns names for an argument, at least those with the prefix. args are the arguments before it. If it
// fails, it returns the names that it has found so far.
type nameSource func(ctx context.Context, c *client.Client, args []string, prefix string) []string

// AddCompletion makes c and the commands below it complete the arguments that their use lines call QUEUE, TOPIC,
// GROUP and SET, the IDs of batches, the names of locks and elections, and the flag --tenant.
func AddCompletion(shared *cmdutil.App, c *cobra.Command) {
	for _, sub := range c.Commands() {
		AddCompletion(shared, sub)
	}
	if c.Flags().Lookup("tenant") != nil {
		completeTenants(shared, c)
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
	case "SET":
		return batchSetNames
	case "ID":
		if c.Parent().Name() == "batch" {
			return batchIDs
		}
	case "NAME", "PREFIX":
		if recipes := commandRecipes[strings.Fields(c.CommandPath())[1]]; recipes != nil {
			return func(ctx context.Context, cl *client.Client, _ []string, prefix string) []string {
				return lockNames(ctx, cl, prefix, recipes)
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

func batchSetNames(ctx context.Context, c *client.Client, _ []string, _ string) []string {
	names, _ := batch.Sets(ctx, c)
	return names
}

// batchIDs returns the batches of the set in the first argument.
func batchIDs(ctx context.Context, c *client.Client, args []string, prefix string) (ids []string) {
	set, err := batch.OpenExisting(ctx, c, args[0])
	if err != nil {
		return nil
	}
	for status, err := range set.List(ctx) {
		if err != nil || len(ids) == cmdutil.CompletionsMax {
			break
		}
		if strings.HasPrefix(status.ID, prefix) {
			ids = append(ids, status.ID)
		}
	}
	return ids
}

// commandRecipes has the recipes whose names each top-level command takes.
var commandRecipes = map[string][]string{
	"lock":      {layout.Exclusive},
	"elect":     {layout.Exclusive},
	"rwlock":    {layout.RWLock},
	"semaphore": {layout.Semaphore},
	"locks":     {layout.Exclusive, layout.RWLock, layout.Semaphore},
}

// lockNames returns the names that are in use by one of the recipes.
func lockNames(ctx context.Context, c *client.Client, prefix string, recipes []string) (names []string) {
	for name, err := range contendedNames(ctx, c, prefix, recipes...) {
		if err != nil || len(names) == cmdutil.CompletionsMax {
			break
		}
		refused := layout.ReservedBy(layout.LastSegment(name)) != "" // etcd's clients can hold such a name
		if !refused && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
