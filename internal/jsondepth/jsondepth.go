// Package jsondepth limits the nesting of a user's JSON that other documents embed, such as a job's result.
package jsondepth

// Max is the deepest nesting of such a value. With the documents around it, Go's decoder (10,000 levels) and Python's (under
// 1,000 by default) can still read it.
const Max = 500

// Of returns the deepest nesting of arrays and objects in valid JSON.
func Of(text []byte) int {
	depth, deepest := 0, 0
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
			deepest = max(deepest, depth)
		case c == ']' || c == '}':
			depth--
		}
	}
	return deepest
}
