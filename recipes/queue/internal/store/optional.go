package store

// ReportOmitted logs that a write was refused with err, and is made without its optional puts; see schema.Op.Optional.
func (s *Store) ReportOmitted(err error) {
	s.Subject().Warn("the store has refused a job's record or progress; continuing without it", err)
}
