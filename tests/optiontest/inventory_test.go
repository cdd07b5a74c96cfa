package optiontest

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestInventoryUsesEveryOption(t *testing.T) {
	used := make(map[string]bool)
	for _, f := range functionsIn(t, "../inventory") {
		for node := range ast.Preorder(f) {
			if selector, ok := node.(*ast.SelectorExpr); ok {
				used[types.ExprString(selector)] = true
			}
		}
	}
	recipes, err := filepath.Glob("../../recipes/*")
	require.NoError(t, err)
	require.NotEmpty(t, recipes)
	for _, dir := range recipes {
		for _, f := range functionsIn(t, dir) {
			if f.Recv == nil && ast.IsExported(optionName(f)) {
				option := filepath.Base(dir) + "." + optionName(f)
				assert.True(t, used[option], "tests/inventory does not use %s", option)
			}
		}
	}
}
