package hooks

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJoinNestsItsSets(t *testing.T) {
	type key struct{}
	var calls []string
	named := func(name string) Set {
		return Set{
			Begin: func(ctx context.Context, _ Activity) (context.Context, func(Result)) {
				path, _ := ctx.Value(key{}).(string)
				return context.WithValue(ctx, key{}, path+name), func(Result) { calls = append(calls, "end "+name) }
			},
			Trouble: func(Recipe, string, Result) { calls = append(calls, "trouble "+name) },
			Drop:    func(Drop) { calls = append(calls, "drop "+name) },
			Replace: func(Recipe, string, int) { calls = append(calls, "replace "+name) },
		}
	}
	noEnd := Set{Begin: func(ctx context.Context, _ Activity) (context.Context, func(Result)) { return ctx, nil }}
	all := Join(Set{}, named("a"), noEnd, named("b"), Set{})
	ctx, end := all.Start(t.Context(), Activity{})
	end(Result{})
	all.Trouble(Lock, "x", Result{})
	all.Report(Drop{})
	all.Replace(Queue, "x", 1)
	require.Equal(t, "ab", ctx.Value(key{}))
	require.Equal(t, []string{"end b", "end a", "trouble a", "trouble b", "drop a", "drop b", "replace a", "replace b"}, calls)
	require.Zero(t, Join(Set{}, Set{}), "hooks that are unset stay so")
}

func TestJoinReportsABacklogToEachSet(t *testing.T) {
	measured := Backlog{Name: "queue/mail", Series: 1, Waiting: 2}
	var calls []string
	named := func(name string) Set {
		return Set{Backlog: func(b Backlog) {
			require.Equal(t, measured, b)
			calls = append(calls, name)
		}}
	}
	Join(Set{}, named("a"), Set{}, named("b"), Set{}).Backlog(measured)
	require.Equal(t, []string{"a", "b"}, calls)
}
