package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/pingcap/kvproto/pkg/metapb"
)

// control answers commands until the input ends:
//
//	split KEY            splits the region at a key, in hexadecimal
//	move KEY             moves the leader of the key's region to the next store
//	stop N, start N      stops or starts the store with this number, from 0
//	delay METHOD N MS    delays the next N calls of a method
//	refuse METHOD N      answers the next N calls with an error
//	lose METHOD N        executes the next N calls and loses their answers
//	cut N, heal N        cuts or heals the network with this number, from 0
//	clear                forgets the remaining faults
//	journal FILE         writes all batches to a file; needs the option -journal
//	regions              returns the number of regions
//	locks                returns the number of locks
//	safe-point           returns the safe point of the garbage collection
//	hold TIMESTAMP       keeps the safe point from passing a timestamp, as a backup does
//	advance MS           advances the clock of the timestamps
//	api-version 2        rejects reads like a cluster with that version
func (s *standIn) control(input io.Reader, output io.Writer) {
	lines := bufio.NewScanner(input)
	for lines.Scan() {
		answer, err := s.execute(strings.Fields(lines.Text()))
		if err != nil {
			answer = "error: " + err.Error()
		}
		fmt.Fprintln(output, answer)
	}
}

func (s *standIn) execute(words []string) (string, error) {
	if len(words) == 0 {
		return "", fmt.Errorf("empty command")
	}
	name, arguments := words[0], words[1:]
	switch {
	case name == "clear" && len(arguments) == 0:
		s.faults.clear()
		return "ok", nil
	case name == "regions" && len(arguments) == 0:
		return strconv.Itoa(len(s.cluster.GetAllRegions())), nil
	case name == "locks" && len(arguments) == 0:
		locks, err := s.client.MvccStore.ScanLock(nil, nil, math.MaxUint64)
		return strconv.Itoa(len(locks)), err
	case name == "safe-point" && len(arguments) == 0:
		current, err := s.driver.UpdateGCSafePoint(context.Background(), 0)
		return strconv.FormatUint(current, 10), err
	case (name == "hold" || name == "advance") && len(arguments) == 1:
		return s.changeTime(name, arguments[0])
	case name == "api-version" && len(arguments) == 1:
		s.isVersion2.Store(arguments[0] == "2")
		return "ok", nil
	case (name == "split" || name == "move") && len(arguments) == 1:
		return s.change(name, arguments[0])
	case (name == "stop" || name == "start") && len(arguments) == 1:
		return s.switchStore(name == "start", arguments[0])
	case name == "journal" && len(arguments) == 1 && s.journal != nil:
		return "ok", s.journal.write(arguments[0])
	case (name == "cut" || name == "heal") && len(arguments) == 1:
		return s.switchNetwork(name == "heal", arguments[0])
	case name == "delay" && len(arguments) == 3, name == "refuse" && len(arguments) == 2,
		name == "lose" && len(arguments) == 2:
		return s.disturb(name, arguments)
	}
	return "", fmt.Errorf("unknown command %q", strings.Join(words, " "))
}

func (s *standIn) change(name string, text string) (string, error) {
	key, err := hex.DecodeString(text)
	if err != nil {
		return "", err
	}
	region, leader, _ := s.cluster.GetRegionByKey(encoded(key))
	if name == "split" {
		peers := s.cluster.AllocIDs(len(region.Peers))
		s.cluster.Split(region.Id, s.cluster.AllocID(), key, peers, peers[0])
		return "ok", nil
	}
	s.cluster.ChangeLeader(region.Id, following(region.Peers, leader).Id)
	return "ok", nil
}

func (s *standIn) changeTime(name string, text string) (string, error) {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return "", err
	}
	if name == "advance" {
		s.aheadMs.Add(number)
		return "ok", nil
	}
	_, err = s.driver.UpdateServiceGCSafePoint(context.Background(), "backup", 3600, uint64(number))
	return "ok", err
}

func following(peers []*metapb.Peer, leader *metapb.Peer) *metapb.Peer {
	for at, peer := range peers {
		if peer.Id == leader.GetId() {
			return peers[(at+1)%len(peers)]
		}
	}
	return peers[0]
}

func (s *standIn) switchStore(on bool, text string) (string, error) {
	number, err := strconv.Atoi(text)
	if err != nil || number < 0 || number >= len(s.stores) {
		return "", fmt.Errorf("no store %q", text)
	}
	if on {
		s.cluster.StartStore(s.stores[number])
	} else {
		s.cluster.StopStore(s.stores[number])
	}
	return "ok", nil
}

func (s *standIn) switchNetwork(on bool, text string) (string, error) {
	number, err := strconv.Atoi(text)
	if err != nil || number < 0 || number >= len(s.networks) {
		return "", fmt.Errorf("no network %q", text)
	}
	if on {
		s.networks[number].heal()
	} else {
		s.networks[number].cut()
	}
	return "ok", nil
}

func (s *standIn) disturb(name string, arguments []string) (string, error) {
	count, err := strconv.Atoi(arguments[1])
	if err != nil {
		return "", err
	}
	wanted := fault{refused: name == "refuse", lost: name == "lose"}
	if name == "delay" {
		milliseconds, err := strconv.Atoi(arguments[2])
		if err != nil {
			return "", err
		}
		wanted.delay = time.Duration(milliseconds) * time.Millisecond
	}
	s.faults.add(arguments[0], count, wanted)
	return "ok", nil
}

// encoded returns a key in the form in which regions compare keys: groups of 8 bytes, each followed
// by the complement of its padding.
func encoded(key []byte) []byte {
	var result []byte
	for {
		group := min(len(key), 8)
		result = append(result, key[:group]...)
		result = append(result, make([]byte, 8-group)...)
		result = append(result, byte(0xff-(8-group)))
		if group < 8 {
			return result
		}
		key = key[8:]
	}
}
