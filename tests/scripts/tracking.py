"""Sends odd HTML mail through a trial that tracks, and compares what arrives with what was sent.

Python's email reads both. Chromium must build the same document from both, apart from the links and the pixel, and
every tracked link must end where the original did. dkimpy verifies the signatures. Run it with `make interop WHAT=tracking`.
"""

import base64
import email
import email.policy
import glob
import json
import os
import quopri
import random
import shutil
import subprocess
import sys
import time
import urllib.request

from playwright.sync_api import sync_playwright

MAILS = 210
TRACKED = "http://localhost:"

# Each is tracked. Those with other characters than ASCII are tracked only in UTF-8.
LINKS = [
    '<a href="https://shop.example/">plain</a>',
    '<a href="https://shop.example/?a=1&amp;b=2&#038;c=3&#x26;d=4">references</a>',
    '<a href="https://shop.example/?a=1&copy=2&reg=3&notit=4&amp=5">no references</a>',
    '<a href="https://shop.example/?a=&amp;amp;b">twice</a>',
    "<A HREF='HTTP://Shop.Example:80/A/../b/./c'>upper case</A>",
    "<a href=https://shop.example/bare?x=1&amp;y=2/>no quotes</a>",
    '<a\n\tclass="x"\n\thref\n=\n"  https://shop.example/split\n/line\t "\n>white space</a>',
    '<a title="a > b" data-href="https://wrong.example/" href="https://shop.example/t">decoys</a>',
    '<a href="https://shop.example/first" href="https://wrong.example/">two</a>',
    '<a href="https://shop.example/a b?c d#e f">spaces</a>',
    '<a href="https://shop.example/%7e%2F%zz?%20+%25#%">escapes</a>',
    """<a href="https://shop.example/|^`{x}[y]'?|^`{x}[y]'#|^`">punctuation</a>""",
    """<a href='https://shop.example/"q"?a=&quot;&lt;&gt;'>quotes</a>""",
    '<a href="https://shop.example\\back\\slash">backslashes</a>',
    '<a href="https:///shop.example//double">slashes</a>',
    '<a href="https://shop.example/#section">fragment</a>',
    '<a href="https://shop.example/?">empty query</a>',
    '<a href="https://shop.example:8443/r?to=https://other.example/?a=b">port</a>',
    '<a href="http://192.0.2.1/ip">address</a>',
    '<a href="http://[2001:db8::1]/ip">address</a>',
    '<a href="&#104;ttps&colon;//shop.example/hidden">scheme</a>',
    f'<a href="https://shop.example/{"long-" * 270}">long</a>',
    '<map name="m"><area shape="rect" coords="0,0,1,1" href="https://shop.example/area"/></map>',
    '<!--[if !mso]><!--><a href="https://shop.example/not-outlook">x</a><!--<![endif]-->',
    '<a href="https://bücher.example/grüße?q=é#ü">Grüße</a>',
]
# None of these is tracked.
OTHERS = [
    '<a href="mailto:ann@example.com?subject=a&amp;b">mail</a> <a href="tel:+1555">call</a>',
    '<a href="#top">top</a> <a href="/relative">r</a> <a name="n">n</a> <a href="">empty</a> <a href="app://open">app</a>',
    '<a href="https://shop.example/private" data-no-track>x</a> <a ses:no-track href="https://shop.example/">y</a>',
    '<a href="https://shop.example/bye">Unsubscribe</a>',
    f'<a href="https://shop.example/{"x" * 1400}">too long</a>',
    '<!--[if mso]><v:roundrect href="https://shop.example/"><a href="https://shop.example/"></a><![endif]-->',
    '<textarea><a href="https://shop.example/"></textarea> <style>a[href="https://shop.example/"] > b {}</style>',
    "<p>https://shop.example/text, 1 < 2, a=b, =3D, =\n</p>",
    "<pre>\n.\n..\n--\n-- \nFrom me \t\n</pre>",
    f"<p>{'word ' * 400}</p>",
]
CHARSETS = {"utf-8": "Grüße 日本語 🙂", "iso-8859-1": "Grüße", "windows-1252": "€ “x”", "shift_jis": "表示ソ能", "gb2312": "中文", "koi8-r": "Привет", "us-ascii": "Hi"}
FRAMES = ["<!DOCTYPE html><html><head><title>a <a href=x></title></head><body>{}</body></html>\n", "{}", "<BODY>{}</BODY >  ", "<table><tr><td>{}"]


def part(kind, content, encoding="8bit", fields=""):
    if encoding == "base64":
        content = base64.encodebytes(content)
    elif encoding == "quoted-printable":
        content = quopri.encodestring(content)
    return f"Content-Type: {kind}\nContent-Transfer-Encoding: {encoding}\n{fields}\n".encode() + content


def multipart(kind, boundary, *parts):
    line = f"\n--{boundary}".encode()
    return f'Content-Type: multipart/{kind};\n boundary="{boundary}"\n\nPreamble'.encode() + b"".join(line + b"\n" + one for one in parts) + line + b"--\n"


def odd_mail(number):
    """A message, and how many of its links must be tracked. None: it must stay unchanged."""
    choose = random.Random(number)
    charset = "utf-8" if number % 2 else choose.choice(list(CHARSETS))
    links = [LINKS[number % len(LINKS)], *choose.sample(LINKS, 2)]
    pieces = [*links, *choose.sample(OTHERS, 3), CHARSETS[charset]]
    choose.shuffle(pieces)
    text = choose.choice(FRAMES).format(choose.choice(["", "\n"]).join(pieces))
    tracked = sum(link.isascii() or charset == "utf-8" for link in links)
    encoding = choose.choice(["8bit", "quoted-printable", "base64"])
    oddity = number % 30
    if oddity == 0:
        charset, encoding, tracked = choose.choice(["utf-16", "iso-2022-jp"]), "base64", None
    elif oddity == 1:
        text, tracked = text + "<!-- never closed", None
    body = html = part(f'text/html; charset="{charset}"', text.encode(charset, "xmlcharrefreplace"), encoding)
    plain = part("text/plain", b"https://shop.example/ ends softly=", "quoted-printable")
    file = part("application/pdf", choose.randbytes(300_000 if oddity == 2 else 500), "base64")
    if oddity == 3:
        body, tracked = multipart("signed", "outer", html, part("application/pgp-signature", b"signature")), None
    elif oddity == 2 or number % 4 == 0:
        attached = part("text/html", LINKS[0].encode(), fields="Content-Disposition: attachment\n")
        forwarded = part("message/rfc822", part("text/html", LINKS[0].encode()))
        body = multipart("mixed", "outer", multipart("alternative", "inner", plain, html), file, attached, forwarded)
    elif number % 4 == 1:
        body = multipart("alternative", "outer", plain, multipart("related", "inner", html, file))
    head = f"From: news@shop.example\nTo: r{number}@gmail.example\nSubject: {number}\nMIME-Version: 1.0\n"
    return (head.encode() + body.removesuffix(b"\n") + b"\n").replace(b"\n", b"\r\n"), tracked


def submit(number, raw):
    message = {"raw": base64.b64encode(raw).decode(), "recipients": [f"r{number}@gmail.example"]}
    headers = {"Authorization": f"Bearer {os.environ['POSTRIDER_API_KEY']}"}
    request = urllib.request.Request(f"{os.environ['POSTRIDER_SERVER']}/v1/messages", json.dumps(message).encode(), headers)
    urllib.request.urlopen(request).read()


def delivered():
    """Waits for all messages, and returns them by their numbers."""
    deadline = time.monotonic() + 300
    while sum('"accepted"' in line for line in open(os.environ["LEDGER"])) < MAILS:
        assert time.monotonic() < deadline, "not all messages have arrived"
        time.sleep(0.2)
    files = glob.glob(f"{os.environ['INBOX']}/*.eml")
    messages = [open(file, "rb").read() for file in files]
    return {int(email.message_from_bytes(message)["Subject"]): message for message in messages}


def leaves(raw):
    """The type, charset and decoded content of each part. The first HTML part comes first."""
    parts = [one for one in email.message_from_bytes(raw, policy=email.policy.default).walk() if not one.is_multipart()]
    assert not any(one.defects for one in parts), [one.defects for one in parts]
    found = [(one.get_content_type(), one.get_content_charset(), one.get_payload(decode=True)) for one in parts]
    return sorted(found, key=lambda one: one[0] != "text/html")


class Browser:
    """Chromium, in which this script answers for every host but the tracking host."""

    READ = """tracked => {
        const pixels = [...document.images].filter(image => image.src.startsWith(tracked));
        const loaded = pixels.map(image => image.naturalWidth);
        pixels.forEach(image => image.remove());
        const links = [...document.querySelectorAll("a[href], area[href]")];
        const urls = links.map(link => link.href);
        links.forEach(link => link.removeAttribute("href"));
        return [document.documentElement.outerHTML, urls, loaded];
    }"""

    def __init__(self, playwright):
        # A page that this script serves has no address, so it may not load a pixel from loopback otherwise.
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-features=LocalNetworkAccessChecks"])
        self.page = browser.new_context(java_script_enabled=False).new_page()
        self.mail = self.end = None
        # Playwright's own routes do not see redirects.
        self.session = self.page.context.new_cdp_session(self.page)
        self.session.on("Fetch.requestPaused", self.answer)
        self.session.send("Fetch.enable")

    def answer(self, paused):
        request, url = {"requestId": paused["requestId"]}, paused["request"]["url"]
        if url.startswith(TRACKED) and "/t/" in url:
            return self.session.send("Fetch.continueRequest", request)
        if not url.endswith("/mail"):
            if paused["resourceType"] == "Document":
                self.end = url + paused["request"].get("urlFragment", "")
            return self.session.send("Fetch.fulfillRequest", {**request, "responseCode": 204})
        _, charset, html = self.mail
        headers = [{"name": "Content-Type", "value": f"text/html; charset={charset}"}]
        self.session.send("Fetch.fulfillRequest", {**request, "responseCode": 200, "responseHeaders": headers, "body": base64.b64encode(html).decode()})

    def read(self, mail):
        """The document without its links and the pixel, the URLs of its links, and the width of each pixel."""
        self.mail = mail
        self.page.goto("http://localhost:1234/mail")
        return self.page.evaluate(self.READ, TRACKED)

    def follow(self, url):
        """The URL that the browser asks for in the end."""
        self.end = None
        self.session.send("Page.navigate", {"url": url})
        return self.end


def compare(browser, sent, arrived, tracked):
    """Returns how many links were followed."""
    (before, *others_before), (after, *others_after) = leaves(sent), leaves(arrived)
    assert others_after == others_before, "another part has changed"
    if tracked is None:
        assert after == before, "it was to stay unchanged"
        return 0
    (document, originals, _), (same, urls, pixels) = browser.read(before), browser.read(after)
    assert same == document, f"the document has changed:\n{document}\n{same}"
    assert pixels == [1], f"pixels: {pixels}"
    changed = [(original, url) for original, url in zip(originals, urls, strict=True) if url != original]
    assert len(changed) == tracked, f"{len(changed)} links are tracked instead of {tracked}: {urls}"
    for original, url in changed:
        assert url.startswith(TRACKED) and "postrider0" not in url, url
        end = browser.follow(url)
        assert end == original, f"{original} ends at {end}"
    return tracked


def main():
    mails = [odd_mail(number) for number in range(MAILS)]
    for number, (raw, _) in enumerate(mails):
        submit(number, raw)
    arrived, followed, faults = delivered(), 0, 0
    with sync_playwright() as playwright:
        browser = Browser(playwright)
        for number, (raw, tracked) in enumerate(mails):
            try:
                followed += compare(browser, raw, arrived[number], tracked)
            except AssertionError as fault:
                faults += 1
                print(f"message {number}: {fault}")
        browser.session.remove_listener("Fetch.requestPaused", browser.answer)
    print(f"{len(arrived)} messages, {followed} links followed in Chromium, {faults} faults")
    zone = f"{os.environ['TRIAL']}/data/senders.zone"
    dkimpy = subprocess.run([".tools/dkimpy/bin/python", "tests/scripts/peer_dkimpy.py", os.environ["INBOX"], zone, "shop.example", "1"])
    sys.exit(faults > 0 or dkimpy.returncode)


main()
