package folkmoot

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestACertificateFileThatHangsBlocksNoHeartbeatAndNoClose(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	pipe, file := filepath.Join(m.directory, "pipe"), filepath.Join(m.directory, "client.pem")
	Is(t, syscall.Mkfifo(pipe, 0o600), nil)
	Is(t, os.Rename(pipe, file), nil)
	// This opening succeeds only once the pipe has a reader, which then hangs until the writer closes.
	var writer *os.File
	Eventually(t, "a read of the certificate", func() bool {
		m.beatNow.raise()
		writer, _ = os.OpenFile(file, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		return writer != nil
	})
	defer writer.Close()
	defer os.Remove(file)

	// The first heartbeat can have begun before the read.
	m.extendLease()
	m.extendLease()
	// A new connection shows the certificate of its pool.
	m.pools().heartbeats.CloseIdleConnections()
	m.extendLease()
	closed := make(chan error, 1)
	go func() { closed <- m.Close() }()
	Is(t, Receive(t, closed), nil)
}

func TestAnAuthorityFileThatHangsBlocksNoConnection(t *testing.T) {
	t.Parallel()
	m := newTLSMock(t)
	pipe, file := filepath.Join(m.directory, "pipe"), filepath.Join(m.directory, "ca.pem")
	Is(t, syscall.Mkfifo(pipe, 0o600), nil)
	// Each reader hangs until this writer closes.
	writer := Must(os.OpenFile(pipe, os.O_RDWR, 0))
	defer writer.Close()
	Is(t, os.Rename(pipe, file), nil)
	defer os.Remove(file)
	m.useNewConnections()
}
