package agent

func (a *Agent) listItems(*request) error { return errNotFound.errorf("no such route") }
