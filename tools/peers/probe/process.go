package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"unsafe"
)

var statusFields = []string{"Uid", "Gid", "Groups", "Umask", "CapEff", "CapBnd", "NoNewPrivs", "Seccomp"}

var sysctls = []string{
	"net/core/somaxconn", "net/ipv4/ip_unprivileged_port_start", "net/ipv4/ping_group_range",
	"net/ipv4/tcp_keepalive_time", "kernel/msgmax",
}

// The arguments are invalid, so a call does nothing, and its error shows whether it is filtered.
var systemCalls = map[string]uintptr{
	"unshare": syscall.SYS_UNSHARE, "keyctl": syscall.SYS_KEYCTL, "mount": syscall.SYS_MOUNT,
	"chroot": syscall.SYS_CHROOT, "setpriority": syscall.SYS_SETPRIORITY, "ptrace": syscall.SYS_PTRACE,
	"perf_event_open": syscall.SYS_PERF_EVENT_OPEN,
}

// processFacts returns what does not change while a container runs.
func processFacts() Facts {
	facts := Facts{
		"arguments":         fmt.Sprintf("%q", os.Args),
		"working directory": must(os.Getwd()),
		"host name":         must(os.Hostname()),
		"is process 1":      fmt.Sprint(os.Getpid() == 1),
		"standard input":    describeInput(),
		"addresses":         addresses(),
	}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		facts["variable "+name] = value
	}
	status := read("/proc/self/status")
	for _, field := range statusFields {
		_, rest, _ := strings.Cut(status, "\n"+field+":")
		line, _, _ := strings.Cut(rest, "\n")
		facts["status "+field] = strings.Join(strings.Fields(line), " ")
	}
	for _, name := range sysctls {
		facts["sysctl "+name] = read("/proc/sys/" + name)
	}
	addPermissions(facts)
	addLimits(facts)
	return facts
}

func addPermissions(facts Facts) {
	invalid := ^uintptr(0)
	for name, number := range systemCalls {
		_, _, code := syscall.Syscall6(number, invalid, invalid, invalid, invalid, invalid, invalid)
		facts["system call "+name] = code.Error()
	}
	for name, kind := range map[string]int{"raw": syscall.SOCK_RAW, "ping": syscall.SOCK_DGRAM} {
		descriptor, err := syscall.Socket(syscall.AF_INET, kind, syscall.IPPROTO_ICMP)
		facts["socket "+name] = fmt.Sprint(err)
		syscall.Close(descriptor)
	}
	for _, path := range []string{"/", "/etc/hosts", "/proc/sys/kernel/hostname", "/sys/kernel"} {
		facts["may write "+path] = fmt.Sprint(syscall.Access(path, mayWrite))
	}
	info, err := os.Stat("/proc/keys")
	facts["masks /proc/keys"] = fmt.Sprint(err == nil && !info.Mode().IsRegular())
}

// addLimits asks a child, because Go raises its own limit of open files.
func addLimits(facts Facts) {
	table, _ := exec.Command("/bin/cat", "/proc/self/limits").Output()
	for line := range strings.Lines(string(table)) {
		if name, found := strings.CutPrefix(line[:25], "Max "); found {
			facts["ulimit "+strings.TrimSpace(name)] = strings.Join(strings.Fields(line[25:])[:2], " ")
		}
	}
}

func describeInput() string {
	var settings syscall.Termios
	_, _, code := syscall.Syscall(syscall.SYS_IOCTL, 0, syscall.TCGETS, uintptr(unsafe.Pointer(&settings)))
	if code == 0 {
		return "terminal"
	}
	if must(os.Stdin.Stat()).Mode()&os.ModeNamedPipe != 0 {
		return "pipe"
	}
	return "none"
}

func addresses() string {
	var found []string
	for _, address := range must(net.InterfaceAddrs()) {
		if ip := address.(*net.IPNet).IP; ip.To4() != nil && !ip.IsLoopback() {
			found = append(found, ip.String())
		}
	}
	return strings.Join(found, " ")
}
