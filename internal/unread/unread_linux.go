package unread

import (
	"encoding/binary"
	"math"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// sendQueue returns the memory of what the peer has not read.
func sendQueue(conn *net.UnixConn) (n int, known bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, false
	}
	closed := raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	return n, closed == nil && err == nil
}

// The messages of sock_diag(7). Ports and addresses are in network byte order, and the rest in the machine's.
type (
	socketID struct {
		LocalPort, PeerPort [2]byte
		Local, Peer         [16]byte
		Interface           uint32
		Cookie              uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [2]byte
		States           uint32
		ID               socketID
	}
	diagResponse struct {
		Header        unix.NlMsghdr
		Family, State uint8
		_             [2]byte
		ID            socketID
		_             uint32
		ReceiveQueue  uint32
	}
)

const (
	established = 1
	anyCookie   = math.MaxUint64
)

// receiveQueue returns the unread bytes of the TCP socket at local that is connected to peer.
func receiveQueue(local, peer netip.AddrPort) (int, bool) {
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: 1 << established, ID: socketID{Cookie: anyCookie}}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Unmap().Is4() {
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.PeerPort[:], peer.Port())
	copy(request.ID.Local[:], local.Addr().Unmap().AsSlice())
	copy(request.ID.Peer[:], peer.Addr().Unmap().AsSlice())

	response, err := diagnose(request)
	// Without such a connection the kernel reports an error, or a listener on that port.
	if err != nil || response.Header.Type != unix.SOCK_DIAG_BY_FAMILY || response.State != established {
		return 0, false
	}
	return int(response.ReceiveQueue), true
}

// diagnose does not block: the kernel queues its response before the write returns.
func diagnose(request diagRequest) (response diagResponse, err error) {
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return response, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return response, err
	}
	defer func() { _ = unix.Close(fd) }()
	if _, err := unix.Write(fd, message); err != nil {
		return response, err
	}
	message = make([]byte, binary.Size(response))
	n, err := unix.Read(fd, message)
	if err != nil {
		return response, err
	}
	_, err = binary.Decode(message[:n], binary.NativeEndian, &response)
	return response, err
}
