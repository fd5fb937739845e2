"""Logs people in by link in Chromium, and checks what their roles show. `make browser-test` runs it."""

from playwright.sync_api import expect, sync_playwright

from console import Person, step
from trial import ADMIN_KEY, CONSOLE, call, eventually, launch, send

DEAD = "bounce@gmail.example"


def link_of(address):
    """The path of a new link."""
    return "/login/link/" + call(f"POST /v1/users/{address}/login-link", {}, ADMIN_KEY)["url"].rsplit("/", 1)[1]


def log_in(person, link):
    person.open(link)
    person.press("Log in")
    expect(person.page.get_by_role("button", name="Log out")).to_be_visible()


def a_scanner_does_not_use_a_link_up(olga, scanner, tenant):
    call("PUT /v1/users/olga@shop.example", {"tenant": tenant, "role": "owner"}, ADMIN_KEY)
    link = link_of("olga@shop.example")
    scanner.open(link)
    scanner.check_accessibility()
    scanner.page.request.head(CONSOLE + link)
    assert [cookie["name"] for cookie in scanner.page.context.cookies()] in ([], ["postrider_zone"])
    log_in(olga, link)
    olga.sees("olga@shop.example")
    scanner.press("Log in")
    scanner.sees("This link was used already")


def an_owner_adds_a_viewer(olga, vera):
    olga.follow("People")
    olga.fill("Add a person", user="Vera@shop.example")
    olga.sees("vera@shop.example")
    olga.check_accessibility()
    olga.sees("Invited")
    vera.open(link_of("vera@shop.example"))
    vera.press("Log in")
    vera.sees("Invitations")
    vera.check_accessibility()
    vera.press("Accept")
    expect(vera.page.get_by_role("button", name="Log out")).to_be_visible()
    vera.sees("Viewer")


def a_viewer_changes_nothing(olga, vera, tenant):
    message = send(DEAD, "Your receipt")
    eventually("the address is suppressed", lambda: DEAD in str(call("GET /v1/suppressions")))
    olga.open(f"/recipient?address={DEAD}")
    expect(olga.page.get_by_role("button", name="Lift", exact=True).first).to_be_visible()
    for path in [f"/recipient?address={DEAD}", f"/messages/{message}", "/suppressions", "/queue", "/settings", "/domains"]:
        assert vera.open(path).status == 200, path
        assert not vera.page.locator("main form[method=post]").count(), path
    for path in ["/people", "/keys", "/limits"]:
        assert vera.open(path).status == 403, path
    for path, form in [
        ("/recipient/lift", {"owner": tenant, "address": DEAD}),
        (f"/messages/{message}/cancel", {}),
        (f"/messages/{message}/retry", {}),
        (f"/messages/{message}/resend", {}),
        ("/people", {"user": "vera@shop.example", "role": "3"}),
    ]:
        answer = vera.page.request.post(CONSOLE + path, form=form or {"none": ""}, headers={"Origin": CONSOLE})
        assert answer.status == 403 and "Your role does not allow this" in answer.text(), path
    assert DEAD in str(call("GET /v1/suppressions"))


def removing_a_person_ends_her_session(olga, vera):
    olga.open("/people")
    olga.page.get_by_role("row").filter(has_text="vera@shop.example").get_by_role("button", name="Remove", exact=True).click()
    olga.press("Remove person")
    olga.sees("The person was removed")
    assert "/login" in vera.open("/queue").url


def main():
    tenant = call("GET /v1/identity")["tenant"]
    with sync_playwright() as playwright:
        browser = launch(playwright)
        olga, vera, scanner = people = [Person(browser) for _ in range(3)]
        step(a_scanner_does_not_use_a_link_up, olga, scanner, tenant)
        step(an_owner_adds_a_viewer, olga, vera)
        step(a_viewer_changes_nothing, olga, vera, tenant)
        step(removing_a_person_ends_her_session, olga, vera)
        faults = [fault for person in people for fault in person.faults]
        assert not faults, faults


if __name__ == "__main__":
    main()
