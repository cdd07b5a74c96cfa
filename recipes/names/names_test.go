package names_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/names"
)

func ExampleJoin() {
	fmt.Println(names.Join("user", "4711"))
	fmt.Println(names.Join("user", "read"))
	fmt.Println(names.Join("file", "/etc/hosts"))
	// Output:
	// user+4711
	// user+read
	// file+=2Fetc=2Fhosts
}

// Names are stored in keys, so these results must never change.
func TestJoinIsStable(t *testing.T) {
	for want, parts := range map[string][]string{
		"==":                     nil,
		"=":                      {""},
		"=+=":                    {"", ""},
		"=64":                    {"d"},
		"=72ead":                 {"read"},
		"a=2Elimit":              {"a.limit"},
		"a=2Bb":                  {"a+b"},
		"Z-9_+=C3=A4":            {"Z-9_", "ä"},
		strings.Repeat("a", 200): {strings.Repeat("a", 200)},
		strings.Repeat("a", 135) + "~a92efd82109373e58f9a2056dee01e807e216ce6075f7051207c0a9f7d666e50": {strings.Repeat("a", 201)},
	} {
		require.Equal(t, want, names.Join(parts...))
	}
}

func TestJoinIsInjectiveAndValid(t *testing.T) {
	pieces := []string{
		"", "a", "d", "x", "read", "=", "=64", "+", "~", "/", ":", "*", "%2F", ".limit", "\x00", "\xff", "漢", strings.Repeat("z", 199),
	}
	rules := []layout.NameRule{
		layout.RequireSegment, layout.RequireUnreserved, layout.RequirePrintable, layout.RequireNoneOf(":*"), layout.RequireMaxBytes(200),
	}
	errName := errors.New("invalid name")
	random := rand.New(rand.NewPCG(1, 2))
	seen := make(map[string]string)
	for range 20_000 {
		parts := make([]string, random.IntN(4))
		for i := range parts {
			parts[i] = pieces[random.IntN(len(pieces))] + pieces[random.IntN(len(pieces))]
		}
		name, input := names.Join(parts...), fmt.Sprintf("%q", parts)
		if other, ok := seen[name]; ok {
			require.Equal(t, other, input, "both give %q", name)
			continue
		}
		seen[name] = input
		require.NoError(t, layout.CheckName(errName, name, rules...))
		require.False(t, layout.IsHelperKey(name), name)
		target, err := url.Parse("latchkey:///" + name)
		require.NoError(t, err)
		require.Equal(t, "/"+name, target.Path)
	}
}
