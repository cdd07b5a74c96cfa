package manual_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/internal/manual"
)

const page = `# Page

## Deploy

1. Install.

   '''sh
   if true; then
     install
   fi
   '''

'''ini
# not a heading
'''

### Check

'''sh
check
'''

## Recover
Only prose.
`

func TestParse(t *testing.T) {
	parsed := manual.Parse(strings.ReplaceAll(page, "'", "`"))
	deploy := parsed.Find(t, "Deploy")
	require.Equal(t, []string{"if true; then\n  install\nfi\n"}, deploy.Blocks("sh"))
	require.Equal(t, []string{"# not a heading\n"}, deploy.Blocks("ini"))
	require.Len(t, deploy.Subsections, 1)
	require.Equal(t, []string{"check\n"}, deploy.Find(t, "Check").Blocks("sh"))
	require.Equal(t, "Only prose.\n", parsed.Find(t, "Recover").Text)
}
