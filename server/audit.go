package server

import (
	"github.com/latchkey-go/latchkey/server/internal/audit"
)

// openAudit opens the audit log, if one is configured.
func (s *server) openAudit() (err error) {
	if s.cfg.Audit.File == "" {
		return nil
	}
	s.api.audit, err = audit.Open(audit.Config{
		File: s.cfg.Audit.File, Reads: s.cfg.Audit.Reads, Who: s.api.guard.Who, Logger: s.log,
	})
	return err
}

// closeAudit closes the audit log, after the last request has ended.
func (f *apiServers) closeAudit() error {
	if f.audit == nil {
		return nil
	}
	return f.audit.Close()
}
