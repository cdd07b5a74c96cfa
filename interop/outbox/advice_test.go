package outbox_test

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

var (
	advisedScript = regexp.MustCompile(`this SQL: (.*?;)(?: If |$)`)
	loggedError   = regexp.MustCompile(`error=("(?:[^"\\]|\\.)*")`)
)

// scripts returns the SQL that a message advises.
func scripts(message string) (found []string) {
	for _, match := range advisedScript.FindAllStringSubmatch(message, -1) {
		found = append(found, match[1])
	}
	return found
}

// awaitAdvice waits until a relay has reported an error with a phrase to the log and the hooks, and returns its SQL.
func (r *rig) awaitAdvice(phrase string) []string {
	r.Helper()
	r.awaitLog(phrase)
	r.awaitTrouble(hooks.Failed)
	match := loggedError.FindStringSubmatch(r.log.Lines(phrase)[0])
	require.NotNil(r, match)
	message, err := strconv.Unquote(match[1])
	require.NoError(r, err)
	return scripts(message)
}

// execScript executes statements that end with semicolons.
func (r *rig) execScript(script string) {
	r.Helper()
	if r.server.Kind == database.PostgreSQL {
		r.exec(script)
		return
	}
	for statement := range strings.SplitSeq(strings.TrimRight(script, ";\n"), ";") {
		r.exec(statement)
	}
}
