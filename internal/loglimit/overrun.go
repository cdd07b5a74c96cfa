package loglimit

// OverrunWarning is the message that the client and the recipes log when they stop waiting for a holder, such as a
// function that runs under a lock. The holder's context has ended, and the holder has not finished within the session's
// stop time.
const OverrunWarning = "a holder has not finished within its stop time, so the next one can run beside it; " +
	"return, release handles and finish deliveries as soon as their context ends, or raise SessionStopTime and SessionTTL"
