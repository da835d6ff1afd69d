package folkmoottest

import (
	"os/exec"
	"syscall"
)

// endWithParent ends the server even if a test panics or times out, which skips the cleanup.
func endWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
