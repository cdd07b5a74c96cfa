package layout

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckNameStatesTheBrokenRule(t *testing.T) {
	errName := errors.New("invalid name")
	for _, c := range []struct {
		rule          NameRule
		valid, broken string
		says          string
	}{
		{RequireNonEmpty, "/", "", `"" must not be empty`},
		{RequirePath, "/a/b", "", `"" must not be empty`},
		{RequirePath, "a.b", "a/", `"a/" must not end in "/"`},
		{RequirePath, "ä/漢", "a//b", `"a//b" must not contain "//"`},
		{RequireRelative, "a/b", "/a", `"/a" must not begin with "/"`},
		{RequireSegment, "d", "a/b", `"a/b" must not contain "/"`},
		{RequireSegment, "a", "", `"" must not be empty`},
		{RequireUnreserved, "read/a", "a/read", `"a/read" must not have the last segment "read", which is reserved for the keys of a read-write lock`},
		{RequireUnreserved, "dd", "d", `"d" must not have the last segment "d"`},
		{RequirePrintable, "a b", "a\x1b", `"a\x1b" must not contain control characters`},
		{RequireNoneOf(":*"), "a", "a*", `"a*" must not contain "*"`},
		{RequireMaxBytes(3), "abc", "abcd", `"abcd" is 4 bytes long; the limit is 3`},
		{RequireMaxBytes(3), "", strings.Repeat("a", 5000), `a..." is 5000 bytes long`},
	} {
		require.NoError(t, CheckName(errName, c.valid, c.rule))
		err := CheckName(errName, c.broken, c.rule)
		require.ErrorIs(t, err, errName)
		require.ErrorContains(t, err, c.says)
	}
}

func TestOnlyALockNameMayEndInASlash(t *testing.T) {
	errName := errors.New("invalid name")
	for _, name := range []string{"a/", "/my-lock/", "a//", "/", "read/a/"} {
		require.NoError(t, CheckLockName(errName, name))
		require.ErrorContains(t, CheckBarrierName(errName, name), `must not end in "/"`)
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
		err := CheckLockName(errName, name)
		require.ErrorIs(t, err, errName)
		require.ErrorContains(t, err, says)
		require.ErrorContains(t, err, "stop all of them before")
	}
	err := CheckLockName(errName, "")
	require.ErrorIs(t, err, errName)
	require.NotContains(t, err.Error(), "etcd")
}

func TestTruncateText(t *testing.T) {
	for text, want := range map[string]string{"": "", "abcd": "abcd", "abcde": "abcd", "abcé": "abc", "a\xff": "a\uFFFD", "ab\xff": "ab"} {
		require.Equal(t, want, TruncateText(text, 4), "%q", text)
		require.Equal(t, want == text, IdentityDigest(text, 4) == "", "%q", text)
	}
	require.NotEqual(t, IdentityDigest("abcde", 4), IdentityDigest("abcdf", 4))
}
