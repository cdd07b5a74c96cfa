package charset

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

// decode requires that Decode and a reader that gets one byte at a time agree.
func decode(t *testing.T, content string) (string, error) {
	t.Helper()
	text, err := Decode([]byte(content))
	streamed, readErr := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(content))))
	require.NoError(t, readErr)
	require.Equal(t, string(text), string(streamed), "%q", content)
	return string(text), err
}

func TestValidText(t *testing.T) {
	for name, c := range map[string]struct{ content, want string }{
		"empty":              {"", ""},
		"UTF-8":              {"a\né\ufffd", "a\né\ufffd"},
		"UTF-8 with a mark":  {"\ufeffé\ufffd\r\n", "é\ufffd\r\n"},
		"UTF-16LE":           {"\xff\xfe\n\x00\xe9\x00\x3d\xd8\x00\xde", "\né😀"},
		"UTF-16BE":           {"\xfe\xff\x00\xe9\x00\n\x4e\x0a", "é\n上"},
		"only a mark":        {"\ufeff", ""},
		"only UTF-16's mark": {"\xff\xfe", ""},
		"joined UTF-16":      {"\xff\xfea\x00\xff\xfeb\x00", "a\ufeffb"},
		"long":               {"\xff\xfe" + strings.Repeat("\x0a\x4e", 5000), strings.Repeat("上", 5000)},
	} {
		text, err := decode(t, c.content)
		require.NoError(t, err, name)
		require.Equal(t, c.want, text, name)
	}
}

func TestInvalidTextIsRefusedWithItsLine(t *testing.T) {
	const wide = "\xff\xfea\x00\n\x00"
	for name, c := range map[string]struct{ content, line string }{
		"Windows-1252":              {"a\nJos\xe9\n", "2"},
		"Windows-1252 after a mark": {"\ufeffJos\xe9\n", "1"},
		"UTF-8 that is cut off":     {"a\n\xc3", "2"},
		"UTF-16LE without a mark":   {"a\x00\n\x00", "1"},
		"UTF-16BE without a mark":   {"\x00a\x00\n", "1"},
		"UTF-32LE":                  {"\xff\xfe\x00\x00a\x00\x00\x00", "1"},
		"UTF-32BE":                  {"\x00\x00\xfe\xff\x00\x00\x00a", "1"},
		"an odd last byte":          {wide + "b", "2"},
		"half a surrogate pair":     {wide + "\x3d\xd8b\x00", "2"},
		"appended UTF-8, odd":       {wide + "bc\n", "2"},
		"appended UTF-16":           {"a\n" + wide, "2"},
	} {
		_, err := decode(t, c.content)
		require.EqualError(t, err, "line "+c.line+": not valid text: save it as UTF-8", name)
	}
}

func TestShortFirstLineIsNotHeldBack(t *testing.T) {
	for _, line := range []string{"\n", "a\n", "\r\n"} {
		rest := strings.NewReader("later")
		got := make([]byte, 10)
		n, err := NewReader(io.MultiReader(strings.NewReader(line), rest)).Read(got)
		require.NoError(t, err)
		require.Equal(t, line, string(got[:n]))
		require.Equal(t, len("later"), rest.Len())
	}
}
