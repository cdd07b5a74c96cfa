package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// withExpiredCertificates adds an error to the status of a member whose peer certificate has expired. Its open connections
// keep working, so nothing else fails until a member restarts and cannot connect again.
func withExpiredCertificates(s client.Status, members []client.Member) client.Status {
	i := indexOfMember(members, s.MemberID)
	isPlain := func(url string) bool { return strings.HasPrefix(url, "http:") || strings.HasPrefix(url, "unix:") }
	if i < 0 || len(members) == 1 || slices.ContainsFunc(members[i].PeerURLs, isPlain) {
		return s
	}
	for _, c := range s.Certificates {
		isOwn := c.Use == "members" || c.Use == "members-outgoing" // an expired CA may be an unused one of several
		if isOwn && time.Now().After(c.NotAfter) {
			s.Errors = append(s.Errors, fmt.Sprintf("its peer certificate expired at %s: replace the file before any member restarts",
				c.NotAfter.UTC().Format(time.RFC3339)))
		}
	}
	return s
}
