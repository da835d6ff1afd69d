package folkmoot

import (
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestConnectionsSendNoKeepAlives(t *testing.T) {
	m := newMock(t, 1)
	address := strings.TrimPrefix(m.client.config.Endpoints[0], "http://")
	connection := Must(m.requests.DialContext(background, "tcp", address))
	defer connection.Close()
	var isOn int
	Is(t, Must(connection.(*net.TCPConn).SyscallConn()).Control(func(socket uintptr) {
		isOn = Must(syscall.GetsockoptInt(int(socket), syscall.SOL_SOCKET, syscall.SO_KEEPALIVE))
	}), nil)
	Equal(t, isOn, 0)
}
