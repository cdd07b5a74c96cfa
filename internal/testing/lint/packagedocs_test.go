package lint

import (
	"go/ast"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// manualSite is where the files of the repository are rendered.
const manualSite = "https://" + Module + "/blob/main/"

var (
	manualURL   = regexp.MustCompile(regexp.QuoteMeta(manualSite) + `([\w./-]*\w)(?:#([\w-]+))?`)
	manualPath  = regexp.MustCompile(`(?:^|[^/\w])(docs/[\w/-]+\.md)`)
	linkTarget  = regexp.MustCompile(`(?m)^(\[.+\]): https://`)
	packageLink = regexp.MustCompile(`\[` + regexp.QuoteMeta(Module) + `/([\w/]+)\]`)
	callKind    = regexp.MustCompile(`\bIt\s+is\s+a\s+(wait|request)\b`)
	callHeading = regexp.MustCompile(`(?m)^# (Waits and requests|Requests and waits)$`)
)

// packageDoc is the documentation that pkg.go.dev shows for a package.
type packageDoc struct {
	isCommand bool
	overview  string   // the package's comment
	comments  []string // that, and the comments of the exported names
}

func TestPackageDocs(t *testing.T) {
	all, err := parseRepository() // packageDocs changes the trees
	require.NoError(t, err)
	docs := packageDocs(all)
	require.Contains(t, docs, "client")
	for _, fault := range checkPackageDocs(docs, manual(t)) {
		t.Error(fault)
	}
}

func TestCheckPackageDocs(t *testing.T) {
	const (
		guide = manualSite + "docs/a.md"
		terms = "// # Waits and requests\n"
		wait  = "package a\n// F blocks. It is\n// a wait.\nfunc F() {}"
	)
	pages := map[string]string{"docs/a.md": "# First steps"}
	front, err := parse("doc.go", []byte("// ["+Module+"/a]\npackage latchkey"))
	require.NoError(t, err)
	for _, c := range []struct{ file, text, want string }{
		{"a/a.go", "// See " + guide + "#first-steps.\npackage a", ""},
		{"a/a.go", "// See " + guide + "#last-steps.\npackage a", "no such heading"},
		{"a/a.go", "// See " + manualSite + "docs/b.md.\npackage a", "no page"},
		{"a/a.go", "// See [docs/a.md].\n//\n// [docs/a.md]: " + guide + "\npackage a", ""},
		{"a/a.go", "// See [docs/a.md].\npackage a", "without a link"},
		{"a/a.go", "package a\ntype T struct {\n// See docs/a.md.\nF int\n}", "without a link"},
		{"a/a.go", "package a\n// See docs/a.md.\nfunc f() {}", ""},
		{"a/a.go", terms + "//\n// " + guide + "\n" + wait, ""},
		{"a/a.go", "// " + guide + "\n" + wait, "needs one section"},
		{"a/a.go", terms + "//\n" + terms + wait, "needs one section"},
		{"a/a.go", terms + wait, "does not link to its guide"},
		{"b/b.go", "package b", "b: is missing from the root's doc.go"},
		{"b/b.go", "package b", "links to the package a"},
	} {
		s, err := parse(c.file, []byte(c.text))
		require.NoError(t, err)
		faults := strings.Join(checkPackageDocs(packageDocs([]source{front, s}), pages), "\n")
		require.Contains(t, faults, c.want, c.text)
		require.Equal(t, c.want == "", faults == "", faults)
	}
}

// packageDocs returns the documentation of the product's exported packages and commands, by their directories. It
// removes the unexported names from the sources.
func packageDocs(all []source) map[string]packageDoc {
	docs := make(map[string]packageDoc)
	for _, s := range all {
		dir := path.Dir(s.name)
		if s.isTest() || isInternal(dir) || matchesPrefix([]string{"examples", "interop", "tests"}, dir) {
			continue
		}
		d := docs[dir]
		d.isCommand = s.syntax.Name.Name == "main"
		d.overview += s.syntax.Doc.Text()
		ast.FileExports(s.syntax)
		ast.Inspect(s.syntax, func(n ast.Node) bool {
			if group, ok := n.(*ast.CommentGroup); ok {
				d.comments = append(d.comments, group.Text())
			}
			_, isBody := n.(*ast.BlockStmt)
			return !isBody
		})
		docs[dir] = d
	}
	return docs
}

// checkPackageDocs returns a sentence for each fault in the packages' documentation.
func checkPackageDocs(docs map[string]packageDoc, pages map[string]string) (faults []string) {
	for _, dir := range slices.Sorted(maps.Keys(docs)) {
		d := docs[dir]
		own := checkCallKinds(dir, d)
		isListed := strings.Contains(docs["."].overview, "["+Module+"/"+dir+"]")
		if dir != "." && !d.isCommand && !isListed {
			own = append(own, "is missing from the root's doc.go")
		}
		for _, text := range d.comments {
			own = append(own, checkManualLinks(text, pages)...)
			own = append(own, checkPackageLinks(text, docs)...)
		}
		for _, fault := range own {
			faults = append(faults, dir+": "+fault)
		}
	}
	return faults
}

// checkCallKinds requires a package that has waits or requests to define them, and to link to the guide of its name
// or to its section of the extras.
func checkCallKinds(dir string, d packageDoc) (faults []string) {
	if !slices.ContainsFunc(d.comments, callKind.MatchString) {
		return nil
	}
	if len(callHeading.FindAllString(d.overview, -1)) != 1 {
		faults = append(faults, `uses the terms, so its comment needs one section "Waits and requests"`)
	}
	guide := manualSite + "docs/" + dir + ".md"
	isExtra := strings.Contains(d.overview, "The guide is "+manualSite+"docs/extras.md#")
	if !isExtra && !strings.Contains(d.overview, guide) {
		faults = append(faults, "does not link to its guide, "+guide)
	}
	return faults
}

// checkManualLinks finds a comment's broken links to the manual, and the pages that it names without a link.
func checkManualLinks(text string, pages map[string]string) (faults []string) {
	for _, m := range manualURL.FindAllStringSubmatch(text, -1) {
		page, exists := pages[m[1]]
		if !exists {
			faults = append(faults, "links to "+m[0]+", which is no page of the manual")
		} else if m[2] != "" && !hasAnchor(page, m[2]) {
			faults = append(faults, "links to "+m[0]+", but that page has no such heading")
		}
	}
	unlinked := text
	for _, m := range linkTarget.FindAllStringSubmatch(text, -1) {
		unlinked = strings.ReplaceAll(unlinked, m[1], "")
	}
	for _, m := range manualPath.FindAllStringSubmatch(unlinked, -1) {
		faults = append(faults, "names "+m[1]+" without a link; use "+manualSite+m[1])
	}
	return faults
}

// checkPackageLinks finds a comment's broken links to packages of this module.
func checkPackageLinks(text string, docs map[string]packageDoc) (faults []string) {
	for _, m := range packageLink.FindAllStringSubmatch(text, -1) {
		if _, exists := docs[m[1]]; !exists {
			faults = append(faults, "links to the package "+m[1]+", which the module does not export")
		}
	}
	return faults
}
