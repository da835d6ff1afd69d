//go:build !linux

package folkmoottest

import "os/exec"

func endWithParent(*exec.Cmd) {}
