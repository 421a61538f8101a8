"""A long text travels in several reports; test_agreement.py has the limits and invalid reports."""

from gslb.edge.dns.transfers.report_parts import PART_BYTES, PART_S, PartReceiver, PartSender


def text_of(letters):
    """A text with one part for each letter."""
    return "".join(letter * PART_BYTES for letter in letters)


def test_parts_take_turns_and_a_new_one_comes_first():
    sender = PartSender()
    sender.set_text(text_of("abc"))
    assert "".join(sender.report(step * PART_S / 2).part[0] for step in range(8)) == "aabbccaa"
    sender.set_text(text_of("abd"))
    assert "".join(sender.report(step * PART_S).part[0] for step in range(4, 8)) == "dabd"


def test_a_receiver_never_mixes_two_texts():
    sender = PartSender()
    receiver = PartReceiver()
    sender.set_text(text_of("ab"))
    assert receiver.receive(sender.report(0.0)) is None
    sender.set_text(text_of("cdc"))
    texts = [receiver.receive(sender.report(step * PART_S)) for step in (1, 2, 3)]
    assert texts == [None, text_of("cdc"), text_of("cdc")]


def test_a_receiver_keeps_only_the_parts_of_the_newest_text():
    receiver = PartReceiver()
    for number in range(100):
        sender = PartSender()
        sender.set_text(str(number))
        assert receiver.receive(sender.report(0.0)) == str(number)
    assert len(receiver._parts) == 1
