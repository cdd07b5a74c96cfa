package cmdutil

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestReadLines(t *testing.T) {
	for name, input := range map[string]string{
		"LF":                 "a\n\n é \n",
		"no final newline":   "a\n\n é ",
		"CRLF":               "a\r\n\r\n é \r\n",
		"CR":                 "a\r\r é \r",
		"BOM":                "\ufeffa\n\n é \n",
		"concatenated files": "\ufeffa\r\n\n\ufeff é \r\r\n",
		"UTF-16LE":           "\xff\xfea\x00\r\x00\n\x00\n\x00 \x00\xe9\x00 \x00",
		"UTF-16BE":           "\xfe\xff\x00a\x00\n\x00\n\x00 \x00\xe9\x00 ",
	} {
		var got []InputLine
		for line, err := range ReadLines(name, strings.NewReader(input), 100) {
			require.NoError(t, err, name)
			got = append(got, line)
		}
		require.Equal(t, []InputLine{{1, []byte("a")}, {2, nil}, {3, []byte(" é ")}}, emptyToNil(got), name)
	}
	a := &App{In: strings.NewReader("a\n\n" + strings.Repeat("x", 200))}
	require.EqualError(t, a.EachRecord(t.Context(), 100, func(InputLine) error { return nil }), "standard input: line 3: longer than the limit of 100 bytes")
}

func emptyToNil(list []InputLine) []InputLine {
	for i := range list {
		list[i].Text = append([]byte(nil), list[i].Text...)
	}
	return list
}

func TestSplitList(t *testing.T) {
	for _, value := range []string{"a:1,b:2", "a:1, b:2,", " a:1 ,,b:2\r", `"a:1,b:2"`, `"a:1", "b:2"`, "\ufeff'a:1, b:2'\r\n", "a:1\r\nb:2"} {
		require.Equal(t, []string{"a:1", "b:2"}, SplitList(value), value)
	}
}

func TestPrintable(t *testing.T) {
	for _, plain := range []string{"", "a b", "é日本", "👩\u200d💻"} {
		require.Equal(t, plain, Printable(plain))
	}
	for raw, want := range map[string]string{
		"\x1b[31m": `"\x1b[31m"`, "a\nb": `"a\nb"`, "\u009b": `"\u009b"`, "\u202e": `"\u202e"`, "\x9b": `"\x9b"`,
	} {
		require.Equal(t, want, Printable(raw))
		require.Equal(t, want, (&Printer{terminal: true}).Data(raw))
		require.Equal(t, raw, (&Printer{}).Data(raw))
	}
	require.Equal(t, `a\u001b; b\u202e`, oneLine("a\x1b\nb\u202e"))
}

func TestProgressIsDrawnAndErased(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var out strings.Builder
		asked := make(chan struct{})
		stop := drawProgress(t.Context(), &out, func(context.Context) string {
			close(asked)
			return "saving"
		})
		<-asked
		stop()
		require.Equal(t, "\rsaving (0s)\x1b[K\r\x1b[K", out.String())
	})
}

func TestStalledOutputEndsAfterASignal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer func() { _ = r.Close() }()
		interrupt := make(chan struct{})
		close(interrupt)
		require.EqualError(t, (&App{Out: w, Interrupt: interrupt}).WriteOut([]byte("a")), "standard output is not being read")
	})
}
