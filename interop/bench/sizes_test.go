package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// withoutSizeRow has the operations that sizeTable leaves out, by the reason.
var withoutSizeRow = map[string][]string{
	"it runs until it is stopped, and other rows measure its work": {
		"latchkey agent", "latchkey console", "latchkey demo", "latchkey server", "latchkey gateway start", "latchkey exec-watch",
		"latchkey render", "console watch", "agent stream",
	},
	"it concerns the keys that it names": {
		"latchkey put", "latchkey mk", "latchkey update", "latchkey txn", "latchkey lease keep-alive",
		"latchkey counter add", "latchkey counter get", "latchkey counter set",
		"latchkey barrier hold", "latchkey barrier open", "latchkey barrier wait", "agent gate", "console key", "console edit",
	},
	"it concerns one user or role, or a switch": {
		"latchkey user add", "latchkey user delete", "latchkey user grant-role", "latchkey user passwd", "latchkey user revoke-role",
		"latchkey role add", "latchkey role get", "latchkey role grant-permission", "latchkey role revoke-permission",
		"latchkey auth disable", "latchkey auth enable", "latchkey auth status",
	},
	"it depends only on the members, which are few": {
		"latchkey health", "latchkey cluster-health", "latchkey endpoint health", "latchkey endpoint status", "latchkey version",
		"latchkey member add", "latchkey member list", "latchkey member promote", "latchkey member remove", "latchkey member replace",
		"latchkey member update", "latchkey move-leader", "latchkey alarm disarm", "latchkey alarm list",
	},
	"it waits for other processes": {
		"latchkey locks request-release", "latchkey elect step-down", "latchkey barrier enter", "agent leave",
	},
	"it makes no request": {"agent next-tick", "agent openapi"},
}

// sizeOperations returns all commands, pages and routes. Their own tests keep these files complete.
func sizeOperations(t *testing.T) (names []string) {
	sources := []struct{ kind, file, pattern string }{
		{commandRow, "docs/cli.md", "(?m)^\\| `([a-z][a-z-]*(?: [a-z][a-z-]*)?)[ `]"},
		{pageRow, "console/page.go", `(?m)^\t"([a-z]*)": +\{section:`},
		{routeRow, "agent/openapi.json", `(?m)^    "/v1/([a-z-]+)`},
	}
	for _, source := range sources {
		text, err := os.ReadFile(filepath.Join("..", "..", source.file))
		require.NoError(t, err)
		found := regexp.MustCompile(source.pattern).FindAllStringSubmatch(string(text), -1)
		require.Greater(t, len(found), 20, source.file)
		for _, match := range found {
			names = append(names, source.kind+" "+match[1])
		}
	}
	return names
}

// operationOf returns the longest of the names that a row runs, or "".
func operationOf(row sizeRow, names []string) (operation string) {
	line := row.line
	if row.kind != commandRow {
		_, line, _ = strings.Cut(line, " ") // the method
		line = strings.NewReplacer("/", " ", "?", " ").Replace(line)
	}
	for _, name := range names {
		if strings.HasPrefix(row.kind+" "+line+" ", name+" ") && len(name) > len(operation) {
			operation = name
		}
	}
	return operation
}

func TestEachOperationHasASizeRowOrAReason(t *testing.T) {
	names := sizeOperations(t)
	var measured, excused []string
	for _, c := range sizeTable {
		for _, row := range c.rows {
			measured = append(measured, operationOf(row, names))
		}
	}
	for _, operations := range withoutSizeRow {
		excused = append(excused, operations...)
	}
	unmeasured := slices.DeleteFunc(names, func(name string) bool { return slices.Contains(measured, name) })
	require.ElementsMatch(t, excused, unmeasured, "add a row to sizeTable, or a reason to withoutSizeRow")
}

// The case of the topics has each kind of row.
func TestSizeScenariosAtASmallSize(t *testing.T) {
	o, err := parse([]string{"-scenario=sizes-topics", "-members=1", "-conns=1", "-scale=0.01"})
	require.NoError(t, err)
	result, err := measureScale(t.Context(), o, o.scales[0], harness.Latchkey, 0)
	require.NoError(t, err)
	require.NotEmpty(t, result.Growth)
	for _, g := range result.Growth {
		require.Positive(t, g.Large.Requests, g.Operation)
		require.Positive(t, g.Large.Output, g.Operation)
	}
	list := result.Growth[0]
	require.Greater(t, list.Large.Sent, 2*list.Usual.Sent, list.Operation)
}
