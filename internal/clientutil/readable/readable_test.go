package readable

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestSpansOf(t *testing.T) {
	permissions := []client.Permission{
		{Access: client.Read, Key: "x", End: "\x00"},
		{Access: client.ReadWrite, Key: "app/c", End: "app/f"},
		{Access: client.Read, Key: "app/b", End: "app/d"},
		{Access: client.Write, Key: "app/m", End: "app/n"},
		{Access: client.Read, Key: "app/k"},
		{Access: client.Read, Key: "y", End: "z"},
	}
	require.Equal(t, []Span{{"app/b", "app/f"}, {"app/k", "app/k\x00"}, {"x", ""}}, spansOf(permissions, ""))
	require.Equal(t, []Span{{"b", "f"}, {"k", "k\x00"}}, spansOf(permissions, "app/"))
	require.Equal(t, []Span{{}}, spansOf(permissions, "y/"))
	require.Empty(t, spansOf(permissions, "other/"))
	all := []client.Permission{{Access: client.Read, Key: "\x00", End: "\x00"}}
	require.Equal(t, []Span{{}}, spansOf(all, ""), "the same as for root")
}
