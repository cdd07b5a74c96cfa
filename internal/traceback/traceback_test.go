package traceback_test

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/traceback"
)

func TestFailureIsParsedFromItsText(t *testing.T) {
	for _, f := range []traceback.Failure{{Message: "boom"}, {Message: "two\n\nlines", Traceback: "  at a\n  at b\n"}} {
		require.Equal(t, f, traceback.ParseFailure(f.Error()))
		require.Equal(t, f.Message, traceback.Strip(f.Error()))
		require.Equal(t, f.Error(), traceback.Cut(f.Error(), 256))
	}
}

func TestCutKeepsTheStartOfAPlainError(t *testing.T) {
	require.Equal(t, "a"+strings.Repeat("x", 255), traceback.Cut("a"+strings.Repeat("x", 1000), 256))
}

func TestCutKeepsTheMessageAndTheFailingLine(t *testing.T) {
	const failing = `  File "app.py", line 7, in send`
	frames := strings.Repeat("  File \"library.py\", line 1, in call\n    call()\n", 200)
	for name, message := range map[string]string{
		"short":      "KeyError: 'xref'",
		"long":       "KeyError: 'xref' " + strings.Repeat("é", 3000),
		"many lines": "KeyError: 'xref'" + strings.Repeat("\n  field is required", 300),
	} {
		for order, trace := range map[string]string{
			"last":  frames + failing + "\n    send()\n" + message + "\n",
			"first": message + "\n" + failing + "\n" + frames,
		} {
			for _, limit := range []int{1024, traceback.FailureBytesMax} {
				t.Run(fmt.Sprint(name, ", ", order, ", ", limit), func(t *testing.T) {
					f := &traceback.Failure{Message: message, Traceback: trace}
					cut := traceback.Cut(f.Error(), limit)
					require.LessOrEqual(t, len(cut), limit)
					require.True(t, utf8.ValidString(cut))
					kept := traceback.ParseFailure(cut)
					require.True(t, strings.HasPrefix(kept.Message, "KeyError: 'xref'"))
					require.Contains(t, kept.Traceback, failing)
					require.Contains(t, kept.Traceback, "\n…\n")
				})
			}
		}
	}
}
