package loglimit

// This file has the warning that the client and the recipes log when a wait for a holder runs out.

// OverrunWarning is the warning's text.
const OverrunWarning = "a holder has not finished within its stop time, so the next one can run beside it; " +
	"return, release handles and finish deliveries as soon as their context ends, or raise SessionStopTime and SessionTTL"
