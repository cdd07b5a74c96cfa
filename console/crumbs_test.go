package console

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCrumbsCostNoMoreThanThoseShown(t *testing.T) {
	require.Equal(t, []node{{Path: "a/", Name: "a/", Dir: true}, {Path: "a//", Name: "/", Dir: true}, {Path: "a//b", Name: "b"}}, crumbs("a//b"))
	slashes := strings.Repeat("/", 5000)
	require.Len(t, crumbs(slashes), pageSize)
	require.Less(t, testing.AllocsPerRun(10, func() { crumbs(slashes) }), 1000.0)
}
