#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Print deb and deb-src lines for the Debian mirrors that this machine's apt uses.

Usage: debian-sources.py /etc/apt/sources.list /etc/apt/sources.list.d CODENAME WANTED

The lines name the suites of WANTED in place of those of CODENAME, so that a private apt can fetch packages
without changing the system's own lists.
"""

import re
import subprocess
import sys
from pathlib import Path


def trust_options(entry: str) -> str:
    """The signed-by and trusted options of FILE:NUMBER, which apt does not report. A key in the file is left out."""
    path, number = entry.rsplit(":", 1)
    text = Path(path).read_text(encoding="utf-8", errors="replace")
    if path.endswith(".sources"):
        stanzas = re.split(r"\n{2,}", re.sub(r"(?m)^#.*\n?", "", text).strip())
        found = re.findall(r"(?im)^(signed-by|trusted):[ \t]*([/\w].*)", stanzas[int(number) - 1])
    else:
        line = text.split("\n")[int(number) - 1].split("#")[0]
        found = re.findall(r"[\[\s](signed-by|trusted)=([^\s\]]+)", line)
    options = " ".join(f"{name.lower()}={','.join(value.split())}" for name, value in found)
    return f"[{options}] " if options else ""


def main(source_list: str, source_parts: str, codename: str, wanted: str) -> None:
    places = ["-o", f"Dir::Etc::SourceList={source_list}", "-o", f"Dir::Etc::SourceParts={source_parts}"]
    mirrors = subprocess.check_output([Path(__file__).with_name("debian-mirrors"), codename, *places], text=True)
    for mirror in mirrors.splitlines():
        uri, suite, entry = mirror.split(" ", 2)
        for kind in ("deb", "deb-src"):
            print(f"{kind} {trust_options(entry)}{uri} {suite.replace(codename, wanted)} main")


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    main(*sys.argv[1:])
