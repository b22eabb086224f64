package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	mayWrite   = 2
	tmpfsMagic = 0x01021994
	readOnly   = 1
	noExec     = 8
)

// addFiles describes each path, its file system, and everything below it.
func addFiles(facts Facts, paths []string) {
	for _, top := range paths {
		addFileSystem(facts, top)
		filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
			if info, err := os.Lstat(path); err == nil {
				status := info.Sys().(*syscall.Stat_t)
				facts["owner "+path] = fmt.Sprintf("%d:%d", status.Uid, status.Gid)
				facts["mode "+path] = info.Mode().String()
				facts["content "+path] = describeContent(path, info.Mode())
			}
			return nil
		})
	}
}

func addFileSystem(facts Facts, path string) {
	var system syscall.Statfs_t
	if syscall.Statfs(path, &system) != nil {
		return
	}
	facts["read-only "+path] = fmt.Sprint(system.Flags&readOnly != 0)
	// The machine's disk is in memory too.
	if (path == "/memory" || path == "/dev/shm") && system.Type == tmpfsMagic {
		size := "over 1 GiB"
		if bytes := int64(system.Blocks) * system.Bsize; bytes <= 1<<30 {
			size = fmt.Sprint(bytes)
		}
		facts["memory "+path] = size
		facts["noexec "+path] = fmt.Sprint(system.Flags&noExec != 0)
	}
}

func describeContent(path string, mode fs.FileMode) string {
	if mode.IsRegular() {
		return read(path)
	}
	if mode&fs.ModeDevice == 0 {
		return mode.Type().String()
	}
	device, err := os.OpenFile(path, os.O_RDWR, 0)
	device.Close()
	return fmt.Sprint("a device: ", err)
}

// writeMarks adds a file to each directory, and a line to each file, and says where it could.
func writeMarks(facts Facts, paths []string, mark string) {
	for _, path := range paths {
		name, flags := path, os.O_WRONLY|os.O_APPEND
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			name, flags = filepath.Join(path, mark), os.O_WRONLY|os.O_CREATE
		}
		if file, err := os.OpenFile(name, flags, 0o666); err == nil {
			file.WriteString(mark + "\n")
			file.Close()
			facts[path] = "written"
		}
	}
}

func read(path string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(string(content))
}
