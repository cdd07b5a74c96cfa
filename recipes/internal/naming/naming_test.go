package naming

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckStatesTheBrokenRule(t *testing.T) {
	errName := errors.New("invalid name")
	for _, c := range []struct {
		rule          Rule
		valid, broken string
		says          string
	}{
		{NotEmpty, "/", "", `"" must not be empty`},
		{Path, "/a/b", "", `"" must not be empty`},
		{Path, "a.b", "a/", `"a/" must not end in "/"`},
		{Path, "ä/漢", "a//b", `"a//b" must not contain "//"`},
		{Relative, "a/b", "/a", `"/a" must not begin with "/"`},
		{Segment, "d", "a/b", `"a/b" must not contain "/"`},
		{Segment, "a", "", `"" must not be empty`},
		{Unreserved, "read/a", "a/read", `"a/read" must not have the last segment "read", which is reserved for the keys of a read-write lock`},
		{Unreserved, "dd", "d", `"d" must not have the last segment "d"`},
		{Printable, "a b", "a\x1b", `"a\x1b" must not contain control characters`},
		{Without(":*"), "a", "a*", `"a*" must not contain "*"`},
		{MaxBytes(3), "abc", "abcd", `"abcd" is 4 bytes long; the limit is 3`},
		{MaxBytes(3), "", strings.Repeat("a", 5000), `a..." is 5000 bytes long`},
	} {
		require.NoError(t, Check(errName, c.valid, c.rule))
		err := Check(errName, c.broken, c.rule)
		require.ErrorIs(t, err, errName)
		require.ErrorContains(t, err, c.says)
	}
}

func TestOnlyALockNameMayEndInASlash(t *testing.T) {
	errName := errors.New("invalid name")
	for _, name := range []string{"a/", "/my-lock/", "a//", "/", "read/a/"} {
		require.NoError(t, CheckLock(errName, name))
		require.ErrorContains(t, CheckContended(errName, name), `must not end in "/"`)
	}
}

func TestRefusedLockNameWarnsOfEtcdsClients(t *testing.T) {
	errName := errors.New("invalid name")
	for name, says := range map[string]string{
		"a//b":    `must not contain "//"`,
		"//a/":    `must not contain "//"`,
		"a/write": `must not have the last segment "write"`,
		"a/read/": `must not have the last segment "read"`,
		"d//":     `must not have the last segment "d"`,
	} {
		err := CheckLock(errName, name)
		require.ErrorIs(t, err, errName)
		require.ErrorContains(t, err, says)
		require.ErrorContains(t, err, "stop all of them before")
	}
	err := CheckLock(errName, "")
	require.ErrorIs(t, err, errName)
	require.NotContains(t, err.Error(), "etcd")
}

func TestTruncate(t *testing.T) {
	for text, want := range map[string]string{"": "", "abcd": "abcd", "abcde": "abcd", "abcé": "abc", "a\xff": "a\uFFFD", "ab\xff": "ab"} {
		require.Equal(t, want, Truncate(text, 4), "%q", text)
		require.Equal(t, want == text, Digest(text, 4) == "", "%q", text)
	}
	require.NotEqual(t, Digest("abcde", 4), Digest("abcdf", 4))
}
