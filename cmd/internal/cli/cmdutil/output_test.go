package cmdutil

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWideCellShiftsOnlyItsOwnRow(t *testing.T) {
	wide := strings.Repeat("x", 10_000)
	table := &Table{Header: []string{"KEY", "VALUE", "VERSION"}}
	table.Add("a", wide, "1")
	table.Add("b", "narrow", "2")
	var out strings.Builder
	a := &App{Out: &out, Output: "table"}
	require.NoError(t, a.Print(Answer{Table: table}))
	require.Equal(t, "KEY  VALUE   VERSION\na    "+wide+"  1\nb    narrow  2\n", out.String())
}

func TestTextInJSON(t *testing.T) {
	var out strings.Builder
	a := &App{Out: &out, Output: "json"}
	require.NoError(t, a.PrintAll([]Answer{{JSON: []Text{"<é>\n\u202e", ""}}, {JSON: Text("\xff")}}))
	require.Equal(t, `["<é>\n\u202e",""]`+"\n"+`{"base64":"/w=="}`+"\n", out.String())
}
