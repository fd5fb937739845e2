"""Verifies with dkimpy what the simulator has recorded: peer_dkimpy.py DIR ZONE-FILE DOMAIN [COUNT].

Each message has to have COUNT signatures of DOMAIN (two by default), and all have to be good. Prints every message for which that is not so.
"""

import glob
import re
import sys

import dkim

directory, zone_file, domain = sys.argv[1:4]
count = int(sys.argv[4]) if sys.argv[4:] else 2

records = {}
for line in open(zone_file, encoding="ascii"):
    record = re.match(r"(\S+)\. \d+ IN TXT (.*)", line)
    if record:
        records[record[1]] = "".join(re.findall(r'"([^"]*)"', record[2])).encode()


def look_up(name, timeout=5):
    """Answers as DNS would."""
    return records.get(name.decode().rstrip("."))


messages, faults = glob.glob(f"{directory}/*.eml"), 0
for file in messages:
    with open(file, "rb") as message:
        verifier = dkim.DKIM(message.read())
    signatures = [value for name, value in verifier.headers if name.lower() == b"dkim-signature"]
    own = [index for index, value in enumerate(signatures) if f"d={domain};".encode() in value]
    good = [index for index in own if verifier.verify(idx=index, dnsfunc=look_up)]
    if len(good) != count:
        faults += 1
        print(f"{file}: {len(own)} signatures, {len(good)} of them good")

print(f"{len(messages)} messages, {faults} faults")
sys.exit(faults > 0 or not messages)
