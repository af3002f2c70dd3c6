<!-- Like udp.xml, with send windows instead of STABLE and credit-based flow control.
     Interoperates with JGroups' udp-new.xml. Protocols are listed from the bottom up. -->
<config xmlns="urn:org:jgroups">
    <include file="${transport-config:udp-default.xml}"/>
    <PING/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_SOCK2/>
    <FD_ALL3/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <BARRIER/>
    <NAKACK4 xmit_interval="500ms" capacity="6000"/>
    <UNICAST4/>
    <pbcast.GMS join_timeout="1s"/>
    <FRAG2 frag_size="60K"/>
    <RSVP/>
    <pbcast.STATE_TRANSFER/>
</config>
