package sweep

// delivery is what becomes of the request at which a fault strikes.
type delivery uint8

const (
	untouched       delivery = iota // there is no such request
	changeFirst                     // the change happens, then the request is served
	changeAfter                     // the request is served, the change happens, then the response arrives
	requestLost                     // the connection breaks before the request is served; the change precedes the retry
	responseLost                    // the connection breaks after the request is served; the change precedes the retry
	servedRefused                   // the request is served, a proxy responds with REFUSED_STREAM; the change precedes the retry
	answeredNoSpace                 // the request is served, the change happens, and a request that adds data is answered "no space"
	requestLate                     // like requestLost, but the request is served after the call has returned
	requestStalled                  // the request is not served, and the deadline passes
	responseStalled                 // the request is served, and the deadline passes
	requestSlow                     // the change happens while the request is on its way
	responseSlow                    // the request is served, and the change happens while the response is on its way
)

// change is what happens in the cluster at that request.
type change uint8

const (
	nothing change = iota
	otherWriter
	sessionLost
	storeFull
	objectRecreated
	clusterRestored
	clusterRecreated
	busyNeighbors    // at every request
	callerLeaves     // the call's context is canceled
	callerLeavesSoon // a moment later, when the call waits or makes its next request
)

// Fault is one kind of failure.
type Fault struct {
	Name     string
	delivery delivery
	change   change
}

// noFault is the run that counts a row's requests.
var noFault = Fault{Name: "none"}

// Faults are the columns of the sweep.
var Faults = []Fault{
	{"response-lost", responseLost, nothing},
	{"request-lost", requestLost, nothing},
	{"request-late", requestLate, nothing},
	{"applied,refused", servedRefused, nothing},
	{"other-writer,applied,refused", servedRefused, otherWriter},
	{"other-writer,response-lost", responseLost, otherWriter},
	{"other-writer,request-lost", requestLost, otherWriter},
	{"deadline,response-lost", responseStalled, nothing},
	{"deadline,request-lost", requestStalled, nothing},
	{"gave-up,request-slow", requestSlow, callerLeaves},
	{"gave-up,response-slow", responseSlow, callerLeaves},
	{"gave-up,afterwards", changeAfter, callerLeavesSoon},
	{"session-lost", changeFirst, sessionLost},
	{"session-lost,response-lost", responseLost, sessionLost},
	{"store-full", changeFirst, storeFull},
	{"store-full,response-lost", responseLost, storeFull},
	{"object-recreated", changeFirst, objectRecreated},
	{"object-recreated,response-lost", responseLost, objectRecreated},
	{"restored", changeAfter, clusterRestored},
	{"restored,request-lost", requestLost, clusterRestored},
	{"restored,response-lost", responseLost, clusterRestored},
	{"recreated", changeAfter, clusterRecreated},
	{"recreated,response-lost", responseLost, clusterRecreated},
	{"busy-neighbors", untouched, busyNeighbors},
}

// EtcdFaults are the further faults of etcd, which executes the write that exceeds its quota and then reports an error.
var EtcdFaults = []Fault{{"store-full,applied", answeredNoSpace, storeFull}}

// stalls reports whether the fault makes the call's deadline pass.
func (f Fault) stalls() bool { return f.delivery == requestStalled || f.delivery == responseStalled }

// givesUp reports whether the caller cancels the call.
func (f Fault) givesUp() bool { return f.change == callerLeaves || f.change == callerLeavesSoon }

// replacesCluster reports whether the fault affects all trials at once.
func (f Fault) replacesCluster() bool {
	return f.change == clusterRestored || f.change == clusterRecreated
}

// destroys reports whether the fault removes state.
func (f Fault) destroys() bool {
	return f.replacesCluster() || f.change == sessionLost || f.change == objectRecreated
}

// demandsSuccess reports whether op has no excuse to fail.
func (f Fault) demandsSuccess(op Op) bool {
	return f.delivery == untouched || op.Resolves && f.change == nothing && !f.stalls()
}
