package lint

import (
	"go/ast"
	"go/doc/comment"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// apiSite is where the packages' documentation is rendered.
const apiSite = "https://pkg.go.dev/github.com/latchkey-go/latchkey/"

func TestManualLinksToExistingAPI(t *testing.T) {
	targets := make(map[string]bool)
	for _, s := range sources(t) {
		pkg := path.Dir(s.name)
		targets[pkg] = true
		for _, anchor := range apiAnchors(s) {
			targets[pkg+"#"+anchor] = true
		}
	}
	for _, anchor := range []string{"New", "Client.Close", "Config.TLS", "ErrUncertain", "pkg-examples"} {
		require.Contains(t, targets, "client#"+anchor)
	}
	for name, text := range manual(t) {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			if target, isAPI := strings.CutPrefix(m[1], apiSite); isAPI && !targets[target] {
				t.Errorf("%s links to the documentation of %s, which does not exist", name, target)
			}
		}
	}
}

// apiAnchors returns the anchors that a file adds to the rendered documentation of its package.
func apiAnchors(s source) []string {
	if s.isTest() {
		if strings.HasPrefix(path.Base(s.name), "example") {
			return []string{"pkg-examples"}
		}
		return nil
	}
	var anchors []string
	for _, block := range new(comment.Parser).Parse(s.syntax.Doc.Text()).Content {
		if h, ok := block.(*comment.Heading); ok {
			anchors = append(anchors, h.DefaultID())
		}
	}
	ast.Inspect(s.syntax, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			anchors = append(anchors, strings.TrimPrefix(qualified(s, n), s.syntax.Name.Name+"."))
		case *ast.ValueSpec:
			for _, name := range n.Names {
				anchors = append(anchors, name.Name)
			}
		case *ast.TypeSpec:
			anchors = append(anchors, typeAnchors(n)...)
		default:
			return true
		}
		return false
	})
	return anchors
}

// typeAnchors returns the anchors of a type and of its fields.
func typeAnchors(spec *ast.TypeSpec) []string {
	anchors := []string{spec.Name.Name}
	if structure, ok := spec.Type.(*ast.StructType); ok {
		for _, field := range structure.Fields.List {
			for _, name := range field.Names {
				anchors = append(anchors, spec.Name.Name+"."+name.Name)
			}
		}
	}
	return anchors
}
