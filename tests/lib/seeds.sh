#!/usr/bin/env bash
# The committed tally of seeds and random inputs, tests/seeds.tsv: a line for each block, with the sources that it ran on.
# Sourced after prepare.sh by tests/campaign, tests/show and tests/fuzz, not run.

SEEDS=$CLONE/tests/seeds.tsv
# So many seeds are lost at most when a campaign is interrupted.
BLOCK=250
# From so many on, an optimised build takes less time than it saves.
MANY=5000

# sources CAMPAIGN: names the sources that decide what its seeds do, as they are now, committed or not.
sources() {
  local paths index=$CARGO_TARGET_DIR/$1.index
  case $1 in
    simulation) paths=(coordinator/core agent common tests/sim) ;;
    network-simulation) paths=(coordinator agent common proto tests/cluster tests/cluster-sim tests/property) ;;
    fuzz) paths=(coordinator agent common proto tests/property) ;;
    *) say "no campaign '$1': simulation or network-simulation" >&2; return 2 ;;
  esac
  mkdir -p "$CARGO_TARGET_DIR"
  rm -f "$index"
  # A new unit test changes nothing of what a seed does; random inputs go to unit tests.
  [ "$1" = fuzz ] || paths+=(':!*tests.rs' ':!*/src/*tests/*' ':!tests/sim/tests')
  # The tree that a commit would have, by an index of our own: the real one stays as it is.
  GIT_INDEX_FILE=$index git -C "$CLONE" add -- "${paths[@]}" || return
  GIT_INDEX_FILE=$index git -C "$CLONE" write-tree | cut -c1-12
}

# record CAMPAIGN SOURCES FIRST END RUNS FAILURES DETAIL SECONDS
record() {
  local commit
  commit=$(git -C "$CLONE" rev-parse --short HEAD)
  printf '%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n' "$(date -u +%F)" "$commit" "$2" "$1" "${@:3}" >>"$SEEDS"
}

# gap CAMPAIGN SOURCES FIRST END: the next block of seeds that did not run on these sources yet; without any seed when all did.
gap() {
  local next=$3 end=$4 from to
  while read -r from to; do
    if [ "$from" -gt "$next" ]; then
      end=$((from < end ? from : end))
      break
    fi
    next=$((to > next ? to : next))
  done < <(awk -F'\t' -v campaign="$1" -v sources="$2" '$4 == campaign && $3 == sources "" { print $5, $6 }' "$SEEDS" | sort -n)
  say "$next $((next + BLOCK < end ? next + BLOCK : end))"
}

# run_block CAMPAIGN SOURCES FIRST END PROGRAM...: runs these seeds, and records what came of them.
run_block() {
  local log=$CARGO_TARGET_DIR/test-logs/$1-block.log begin=$SECONDS runs failures failed
  mkdir -p "${log%/*}"
  "${@:5}" --seeds "$3..$4" >"$log" 2>&1 || true
  if ! read -r _ runs _ failures _ < <(grep '^seeds ' "$log"); then
    tail -n 40 "$log"
    say "$1 $3..$4: did not get to the end, nothing recorded" >&2
    return 1
  fi
  grep -E '^seed [0-9]+ failed|^[0-9]+: FAILED|^repeat: ' "$log" || true
  failed=$(sed -n 's/^repeat: .* --seed //p' "$log" | paste -sd ' ')
  record "$1" "$2" "$3" "$4" "$runs" "$failures" "$failed" $((SECONDS - begin))
  say "$1 $3..$4: $failures failures, $((SECONDS - begin)) s"
}

# run_seeds CAMPAIGN FIRST END: runs those that did not run on the present sources yet, and goes on after a failure.
# The closing line, and whether this succeeds, is about all seeds that ran on these sources.
run_seeds() {
  local program=(muster-sim --all) sources next last
  if [ "$1" = network-simulation ]; then program=(muster-cluster-sim); fi
  sources=$(sources "$1")
  local from=$MUSTER_BIN_DIR
  if [ "$1" = simulation ] && [ $(($3 - $2)) -ge "$MANY" ]; then
    from=$CARGO_TARGET_DIR/dist
    build_dist
  else
    build_programs
  fi
  # A copy: what is built meanwhile is not what is recorded.
  PROGRAMS=$(mktemp -d "$CARGO_TARGET_DIR/campaign.XXXXXX")
  trap 'rm -rf "$PROGRAMS"' EXIT
  cp "$from/${program[0]}" "$PROGRAMS/"
  while read -r next last < <(gap "$1" "$sources" "$2" "$3") && [ "$next" -lt "$last" ]; do
    run_block "$1" "$sources" "$next" "$last" "$PROGRAMS/${program[0]}" "${program[@]:1}"
  done
  awk -F'\t' -v campaign="$1" -v sources="$sources" '
    $4 == campaign && $3 == sources "" { runs += $7; failures += $8; if ($9 != "") failed = failed " " $9 }
    END {
      if (failures) print "failed on these sources:" failed
      printf "%d passed, %d failed, 0 skipped\n", runs - failures, failures
      exit (failures > 0 || runs == 0)
    }' "$SEEDS"
}

# What the tally holds, as a table: for each campaign by sources and in all, for random inputs also by target.
sums() {
  say '| campaign | sources | runs | failures | failed |'
  say '|---|---|---|---|---|'
  awk -F'\t' '
    function add(key, more, wrong, which) {
      runs[key] += more; failures[key] += wrong
      if (which != "") failed[key] = failed[key] " " which
    }
    NR > 1 { add($4 " | " $3, $7, $8, $4 == "fuzz" ? "" : $9); add($4 " | total", $7, $8, "") }
    $4 == "fuzz" {
      count = split($9, targets, " ")
      for (at = 1; at <= count; at++) {
        split(targets[at], part, /[=\/]/)
        add("fuzz " part[1] " | total", part[2], part[3], "")
      }
    }
    END { for (key in runs) printf "| %s | %d | %d |%s |\n", key, runs[key], failures[key], failed[key] }
  ' "$SEEDS" | LC_ALL=C sort
}
