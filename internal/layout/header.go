package layout

import (
	"fmt"
	"strings"
)

// CheckJobHeader returns an error if a job's header would arrive under another name. A stored header is its name, a NUL byte
// and its value. Messages store the lengths, and so have no such rule.
func CheckJobHeader(name string) error {
	if strings.Contains(name, "\x00") {
		return fmt.Errorf("header name %.200q must not contain a NUL byte", name)
	}
	return nil
}
