<!-- Members on the same network discover each other by IP multicast.
     Interoperates with JGroups' udp.xml. Protocols are listed from the bottom up. -->
<config xmlns="urn:org:jgroups">
    <include file="${transport-config:udp-default.xml}"/>
    <PING/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_SOCK2/>
    <FD_ALL3/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <BARRIER/>
    <pbcast.NAKACK2 xmit_interval="500ms"/>
    <UNICAST3 xmit_interval="500ms"/>
    <pbcast.STABLE desired_avg_gossip="50s" max_bytes="4M"/>
    <pbcast.GMS join_timeout="1s"/>
    <MFC max_credits="4M" min_threshold="0.4"/>
    <UFC max_credits="4M" min_threshold="0.4"/>
    <FRAG2 frag_size="60K"/>
    <RSVP/>
    <pbcast.STATE_TRANSFER/>
</config>
