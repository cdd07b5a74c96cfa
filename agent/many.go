package agent

func (a *Agent) enqueueMany(*request) error { return errNotFound.errorf("no such route") }
