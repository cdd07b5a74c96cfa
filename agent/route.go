package agent

import "net/http"

// class is a kind of request that has its own limit.
type class int

const (
	lasting class = iota
	subscribing
	adding
	finishing
	following
	managing
	probing
	connected  // the streams themselves
	streamed   // is lasting on a stream
	subscribed // is subscribing on a stream
	followed   // is following on a stream
	classes
)

// lasts reports whether a drain refuses the class, and waits for its requests.
func (c class) lasts() bool {
	return c == lasting || c == subscribing || c == streamed || c == subscribed
}

func (c class) isOnStream() bool { return c >= connected }

// onStream returns the class that a request of class c has as an order of a stream.
func (c class) onStream() class {
	switch c {
	case lasting:
		return streamed
	case subscribing:
		return subscribed
	case following:
		return followed
	}
	return c
}

type route struct {
	method string
	class  class
	params string // the query parameters that it accepts, separated by spaces
	serve  func(*Agent, *request) error
}

// The parameters that several routes share.
const (
	// jobParams are the options that every new job can have.
	jobParams = "priority group tenant attempts timeout header"
	// combinedParams are the options of a job that is enqueued together with others.
	combinedParams = jobParams + " delay at keep-result"
	// holdParams concern a hold that is a response. An order of a stream has none of them.
	holdParams = " ttl release clock"
)

// routes has the handler of each /v1/{route}/{name}.
var routes = map[string]route{
	"enqueue":      {http.MethodPost, adding, combinedParams + " key until replace max-length job", (*Agent).enqueue},
	"enqueue-many": {http.MethodPost, adding, combinedParams, (*Agent).enqueueMany},
	"get":          {http.MethodGet, adding, "id key", (*Agent).getJob},
	"cancel":       {http.MethodPost, adding, "id key", (*Agent).cancelJob},
	"wait":         {http.MethodGet, following, "id wait", (*Agent).waitForJob},
	"watch":        {http.MethodGet, following, "id", (*Agent).watchJob},
	"items":        {http.MethodGet, managing, "state tenant key group error since until limit after", (*Agent).listItems},

	"cron":        {http.MethodPost, lasting, jobParams + " keep-result entry schedule catch-up skip-if-unfinished", (*Agent).cron},
	"forget-cron": {http.MethodPost, managing, "entry", (*Agent).forgetCron},
	"next-tick":   {http.MethodGet, adding, "since", (*Agent).nextTick},

	"tenants": {http.MethodGet, managing, "", (*Agent).listTenants},
	"limit":   {http.MethodPost, managing, "tenant running rate burst reset", (*Agent).limit},
	"pause":   {http.MethodPost, managing, "tenant", (*Agent).pauseTenant},
	"resume":  {http.MethodPost, managing, "tenant", (*Agent).resumeTenant},

	"take":          {http.MethodPost, lasting, "wait timeout follow-up" + holdParams, (*Agent).take},
	"consume":       {http.MethodPost, lasting, "group wait timeout max-age" + holdParams, (*Agent).consume},
	"progress":      {http.MethodPost, finishing, "", (*Agent).progress},
	"last-progress": {http.MethodGet, finishing, "", (*Agent).lastProgress},
	"complete":      {http.MethodPost, finishing, "result delay at key", (*Agent).complete},
	"fail":          {http.MethodPost, finishing, "delay dead", (*Agent).fail},
	"snooze":        {http.MethodPost, finishing, "delay", (*Agent).snooze},
	"release":       {http.MethodPost, finishing, "", (*Agent).release},

	"batch":        {http.MethodPost, lasting, "id allow-retry keep seal-timeout job" + holdParams, (*Agent).createBatch},
	"batch-add":    {http.MethodPost, adding, jobParams + " delay at batch set key", (*Agent).addToBatch},
	"seal":         {http.MethodPost, finishing, "", (*Agent).seal},
	"batch-status": {http.MethodGet, following, "id wait", (*Agent).getBatch},

	"publish":   {http.MethodPost, adding, "key header max-age", (*Agent).publish},
	"subscribe": {http.MethodGet, subscribing, "from max-age match", (*Agent).subscribe},

	"lock":     {http.MethodPost, lasting, "wait owner info mode limit permits" + holdParams, (*Agent).lock},
	"campaign": {http.MethodPost, lasting, "wait" + holdParams, (*Agent).campaign},
	"leader":   {http.MethodGet, subscribing, "", (*Agent).leader},
	"rate":     {http.MethodPost, following, "key rate burst n wait", (*Agent).takePermits},

	"gate":  {http.MethodGet, following, "wait", (*Agent).waitAtGate},
	"enter": {http.MethodPost, lasting, "parties member wait" + holdParams, (*Agent).enterBarrier},
	"leave": {http.MethodPost, following, "", (*Agent).leave},
}

// handlerMayNeed reports whether a drain serves a request while a handler runs.
func handlerMayNeed(verb string, c class, mayBeHandler bool) bool {
	switch verb {
	case "lock", "batch", "enter":
		return mayBeHandler
	}
	return c == following || c == followed
}
