// Package folkmoottest starts a real Folkmoot server for tests.
//
// It runs the program that FOLKMOOT_PROGRAM names, or else `folkmoot` on the PATH. The server listens on
// free ports of the loopback interface, and changes none of the user's files.
package folkmoottest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

// patience limits the start and each command. Compiling plugins takes long on a busy machine.
const patience = 5 * time.Minute

var readyLine = regexp.MustCompile(`the HTTP API at (http://\S+)/v1`)

// Server is a running `folkmoot dev --http`.
type Server struct {
	// URL is the endpoint of the HTTP API.
	URL string

	program, home string
	process       *exec.Cmd
	ended         chan struct{}
}

// Start starts a server that ends with the test. The arguments are passed to `folkmoot dev`: with
// "--standard", the server has all standard plugins. Each takes a moment to compile, so it is quicker to
// mount those that you need with [Server.Run], and to share a server among tests with [New].
func Start(t testing.TB, arguments ...string) *Server {
	t.Helper()
	server, err := New(arguments...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	return server
}

// New is like [Start], for TestMain. The caller must call Close.
func New(arguments ...string) (*Server, error) {
	program, err := exec.LookPath(cmp.Or(os.Getenv("FOLKMOOT_PROGRAM"), "folkmoot"))
	if err != nil {
		return nil, fmt.Errorf("cannot find the server: install folkmoot, or set FOLKMOOT_PROGRAM: %w", err)
	}
	for attempt := 1; ; attempt++ {
		server := &Server{program: program, ended: make(chan struct{})}
		if err = server.start(arguments); err == nil {
			return server, nil
		}
		server.Close()
		// Another process can take a free port before the server does.
		if attempt == 3 || !errors.Is(err, folkmoot.ErrPortTaken) {
			return nil, err
		}
	}
}

func (s *Server) start(arguments []string) (err error) {
	if s.home, err = os.MkdirTemp("", "folkmoottest"); err != nil {
		return err
	}
	ports, err := freePorts()
	if err != nil {
		return err
	}
	process := s.command(context.Background(), slices.Concat([]string{
		"--output=json", "dev", "--data", filepath.Join(s.home, "data"), "--http=127.0.0.1:0",
		"--client-port", ports[0], "--peer-port", ports[1],
	}, arguments))
	notes, err := process.StderrPipe()
	if err != nil {
		return err
	}
	endWithParent(process)
	if err := process.Start(); err != nil {
		return err
	}
	s.process = process
	var printed bytes.Buffer
	ready := make(chan string, 1)
	go func() {
		defer close(s.ended)
		for lines := bufio.NewScanner(io.TeeReader(notes, &printed)); lines.Scan(); {
			if match := readyLine.FindStringSubmatch(lines.Text()); match != nil {
				ready <- match[1]
				break
			}
		}
		_, _ = io.Copy(io.Discard, notes)
		_ = process.Wait()
	}()
	select {
	case s.URL = <-ready:
		return nil
	case <-s.ended:
	case <-time.After(patience):
		s.Close()
	}
	return notReady(printed.String())
}

// notReady returns the error of a start that has printed this. It wraps the code of the command's error,
// which is one line of JSON.
func notReady(printed string) error {
	for line := range strings.SplitSeq(printed, "\n") {
		var failure struct {
			Code folkmoot.Code `json:"error"`
		}
		if json.Unmarshal([]byte(line), &failure) == nil && failure.Code != "" {
			return fmt.Errorf("`folkmoot dev` has not become ready (%w):\n%s", failure.Code, printed)
		}
	}
	return fmt.Errorf("`folkmoot dev` has not become ready:\n%s", printed)
}

func freePorts() (ports [2]string, _ error) {
	for i := range ports {
		socket, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			return ports, err
		}
		defer socket.Close()
		_, ports[i], _ = net.SplitHostPort(socket.LocalAddr().String())
	}
	return ports, nil
}

// command hides the user's context, which `dev` would overwrite, and which could name a real cluster.
func (s *Server) command(ctx context.Context, arguments []string) *exec.Cmd {
	command := exec.CommandContext(ctx, s.program, arguments...)
	isOurs := func(variable string) bool { return strings.HasPrefix(variable, "FOLKMOOT_") }
	command.Env = append(slices.DeleteFunc(os.Environ(), isOurs), "XDG_CONFIG_HOME="+filepath.Join(s.home, "config"))
	return command
}

// Config returns the configuration for a client of this server.
func (s *Server) Config() folkmoot.Config { return folkmoot.Config{Endpoints: []string{s.URL}} }

// Session opens a session that ends with the test.
func (s *Server) Session(t testing.TB) *folkmoot.Session {
	t.Helper()
	client, err := folkmoot.New(s.Config())
	if err != nil {
		t.Fatal(err)
	}
	session, err := client.NewSession(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = session.CloseNow() })
	return session
}

// Run runs the command line against this server, such as Run(t, "mount", "add", "/locks", "lock"), and
// returns its output. The test fails if the command does.
func (s *Server) Run(t testing.TB, arguments ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	output, err := s.command(ctx, arguments).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		t.Fatalf("folkmoot %s: %v: %s", strings.Join(arguments, " "), err, exit.Stderr)
	} else if err != nil {
		t.Fatal(err)
	}
	return string(output)
}

// Close kills the server, and deletes its data.
func (s *Server) Close() {
	if s.process != nil {
		_ = s.process.Process.Kill()
		<-s.ended
	}
	_ = os.RemoveAll(s.home)
}
